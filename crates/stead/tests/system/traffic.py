"""Servers beside the cluster: an authentication server and mirror, a UDP echo, and the beginning of PostgreSQL's TLS.

A thread also sends to a host port from one socket. All end when standard input does.
"""

import http.server
import socket
import socketserver
import ssl
import sys
import threading
import time

ADDRESS = sys.argv[1]


class Web(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        body = self.rfile.read(int(self.headers.get("content-length", 0))).decode()
        with open("asked", "a") as log:
            print(self.path, self.headers["x-own"], body, file=log)
        self.send_response(200 if self.headers["cookie"] == "ok" else 401)
        self.send_header("X-User", "reader")
        if self.path == "/renew":
            self.send_header("Set-Cookie", "session=renewed")
        self.end_headers()

    do_POST = do_GET


class Echo(socketserver.DatagramRequestHandler):
    def handle(self):
        self.wfile.write(self.rfile.read().upper())


class Postgres(socketserver.BaseRequestHandler):
    def handle(self):
        assert self.request.recv(8) == bytes.fromhex("0000000804d2162f")
        self.request.send(b"S")
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain("crt", "key")
        context.wrap_socket(self.request, server_side=True).recv(1)


def send():
    sender = socket.socket(type=socket.SOCK_DGRAM)
    for _ in range(6000):
        sender.sendto(b"tick", (ADDRESS, 8125))
        time.sleep(0.1)


servers = [
    socketserver.ThreadingTCPServer((ADDRESS, 9000), Web),
    socketserver.UDPServer((ADDRESS, 9000), Echo),
    socketserver.TCPServer((ADDRESS, 9001), Postgres),
]
for work in [send] + [server.serve_forever for server in servers]:
    threading.Thread(target=work, daemon=True).start()
sys.stdin.read()
