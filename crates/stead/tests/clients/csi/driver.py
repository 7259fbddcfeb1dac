"""The node plugin of a CSI driver whose volumes are directories, with its own registration. It notes each call in /pool/calls.

Messages are read and written by field number, as the specification has them, and share no code with Stead.
"""

import ctypes
import json
import os
import signal
from concurrent.futures import ThreadPoolExecutor

import grpc
from wire import decode, field, text

NODE = os.environ["NODE"]
ENDPOINT = "/var/lib/kubelet/plugins/test.sock"
REGISTRATION = "/var/lib/kubelet/plugins_registry/test.sock"
MS_BIND = 4096
libc = ctypes.CDLL(None)


def pairs(message: dict, number: int) -> dict:
    return {text(entry, 1): text(entry, 2) for entry in map(decode, message.get(number, []))}


def note(*words: object) -> None:
    with open("/pool/calls", "a") as calls:
        print(NODE, *words, file=calls)


def bind(source: str, target: str) -> None:
    for directory in source, target:
        os.makedirs(directory, exist_ok=True)
    assert libc.mount(source.encode(), target.encode(), None, MS_BIND, None) == 0


def answer(method: str, request: dict, call: grpc.ServicerContext) -> bytes:
    if os.path.exists(f"/pool/fail-{method}"):
        call.abort(grpc.StatusCode.INTERNAL, "100% broken")
    if os.path.exists(f"/pool/busy-{method}"):
        call.abort(grpc.StatusCode.FAILED_PRECONDITION, "it is in use")
    match method:
        case "GetInfo":
            return field(1, "CSIPlugin") + field(2, "test.example.com") + field(3, ENDPOINT) + field(4, "1.0.0")
        case "NodeGetInfo":
            return field(1, f"id-{NODE}") + field(2, 1) + field(3, field(1, field(1, "example.com/rack") + field(2, NODE)))
        case "NodeGetCapabilities":
            return b"".join(field(1, field(1, field(1, ability))) for ability in (1, 2, 3, 4))
        case "NodeGetVolumeStats":
            return field(2, field(1, 1) + field(2, "a sector is bad"))
        case "NodeStageVolume":
            bind(f"/pool/{text(request, 1)}", text(request, 3))
            note("stage", pairs(request, 2)["device"], pairs(request, 5)["key"])
        case "NodePublishVolume":
            context = pairs(request, 8)
            assert json.loads(context["csi.storage.k8s.io/serviceAccount.tokens"])["vault"]["token"].count(".") == 2
            bind(text(request, 3) or f"/pool/{text(request, 1)}", text(request, 4))
            note("publish", context["csi.storage.k8s.io/pod.name"], context["csi.storage.k8s.io/ephemeral"])
        case "NodeExpandVolume":
            note("expand", decode(request[3][0])[1][0])
        case "NodeUnpublishVolume" | "NodeUnstageVolume":
            assert libc.umount(request[2][0]) == 0
            note(method[4:-6].lower())
    return b""


class Handler(grpc.GenericRpcHandler):
    def service(self, details: grpc.HandlerCallDetails) -> grpc.RpcMethodHandler:
        method = details.method.rsplit("/", 1)[1]
        return grpc.unary_unary_rpc_method_handler(lambda data, call: answer(method, decode(data), call))


server = grpc.server(ThreadPoolExecutor(4), [Handler()])
for socket in ENDPOINT, REGISTRATION:
    server.add_insecure_port(f"unix:{socket}")
signal.signal(signal.SIGTERM, lambda *_: server.stop(0))
server.start()
server.wait_for_termination()
