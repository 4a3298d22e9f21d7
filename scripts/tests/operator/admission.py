"""An admission webhook on loopback that refuses evictions as KubeVirt's does.

Usage: admission.py PORT CERTIFICATE KEY RELEASE_FILE

Evictions of pods named vm-* get status 429 until RELEASE_FILE exists.
"""

import json
import ssl
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path


class Server(ThreadingHTTPServer):
    """Has a backlog for all evictions of a node at once."""

    request_queue_size = 128


def serve(port: int, certificate: str, key: str, release_file: Path) -> None:
    """Respond to admission reviews until the process is killed."""

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_POST(self) -> None:
            review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            request = review.pop("request")
            allowed = release_file.exists() or not request["name"].startswith("vm-")
            review["response"] = {"uid": request["uid"], "allowed": allowed}
            if not allowed:
                status = {"code": 429, "message": "live migration in progress"}
                review["response"]["status"] = status
            body = json.dumps(review).encode()
            self.send_response(200)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)
    server = Server(("127.0.0.1", port), Handler)
    server.socket = context.wrap_socket(
        server.socket, server_side=True, do_handshake_on_connect=False
    )
    server.serve_forever()


if __name__ == "__main__":
    serve(int(sys.argv[1]), sys.argv[2], sys.argv[3], Path(sys.argv[4]))
