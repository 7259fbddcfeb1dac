"""A device plugin that offers /dev/net/tun three times. The file /pool/broken names an unhealthy device."""

import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc
from wire import decode, field

DIRECTORY = Path("/var/lib/kubelet/device-plugins")


def watch(_request: bytes, call: grpc.ServicerContext) -> Iterator[bytes]:
    sent = None
    while call.is_active():
        broken = Path("/pool/broken").read_text().strip()
        if broken != sent:
            yield b"".join(field(1, field(1, name) + field(2, "Unhealthy" if name == broken else "Healthy")) for name in "abc")
            sent = broken
        time.sleep(0.1)


def ids(request: bytes) -> list[bytes]:
    return decode(decode(request)[1][0])[1]


def allocate(request: bytes, _call: grpc.ServicerContext) -> bytes:
    variable = field(1, field(1, "DEVICES") + field(2, b"".join(ids(request))))
    mount = field(2, field(1, "/library") + field(2, "/etc/os-release") + field(3, 1))
    return field(1, variable + mount + field(3, field(1, "/dev/given") + field(2, "/dev/net/tun") + field(3, "rw")))


def pre_start(request: bytes, _call: grpc.ServicerContext) -> bytes:
    print("prepared", *decode(request)[1], flush=True)
    return b""


def register(resource: str) -> None:
    socket = str(DIRECTORY / "kubelet.sock")
    # Plugins in Go send the path as the authority.
    with grpc.insecure_channel(f"unix:{socket}", [("grpc.default_authority", socket)]) as channel:
        call = channel.unary_unary("/v1beta1.Registration/Register")
        call(field(1, "v1beta1") + field(2, "tun.sock") + field(3, resource), wait_for_ready=True)


unary = grpc.unary_unary_rpc_method_handler
METHODS = {
    "GetDevicePluginOptions": unary(lambda *_: field(1, 1) + field(2, 1)),
    "ListAndWatch": grpc.unary_stream_rpc_method_handler(watch),
    "GetPreferredAllocation": unary(lambda request, _: field(1, field(1, max(ids(request))))),
    "Allocate": unary(allocate),
    "PreStartContainer": unary(pre_start),
}
try:
    register("x" * 120)
except grpc.RpcError as error:
    print(error.details(), flush=True)
while True:
    server = grpc.server(ThreadPoolExecutor(4), [grpc.method_handlers_generic_handler("v1beta1.DevicePlugin", METHODS)])
    server.add_insecure_port(f"unix:{DIRECTORY}/tun.sock")
    server.start()
    register("example.com/tun")
    while (DIRECTORY / "tun.sock").exists():
        time.sleep(0.1)
    server.stop(0).wait()
