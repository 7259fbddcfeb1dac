"""Appends each request to the file `received`, or refuses it while the file `refuse` exists."""

import os
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Receiver(BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        refuses = os.path.exists("refuse")
        if not refuses:
            with open("received", "a") as file:
                file.write(f"{self.command} {self.path} {self.headers.get('Authorization')}\n{body}\n")
        self.send_response(503 if refuses else 204)
        self.end_headers()

    def do_GET(self):
        self.do_POST()


class Server(ThreadingHTTPServer):
    def server_bind(self):
        # The usual method looks up the host's name, and this network has no DNS.
        self.socket.bind(self.server_address)


Server(("192.168.1.4", 80), Receiver).serve_forever()
