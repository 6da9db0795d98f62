"""Admission webhooks: /mutating labels an object with its kind, /validating denies large crews."""
import base64, http.server, json, socketserver, ssl

class Hook(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        request = review.pop("request")
        response = review["response"] = {"uid": request["uid"], "allowed": True}
        if self.path.startswith("/mutating"):
            labels = request["object"]["metadata"].get("labels", {}) | {"stamped": request["kind"]["kind"]}
            patch = json.dumps([{"op": "add", "path": "/metadata/labels", "value": labels}])
            response.update(patchType="JSONPatch", patch=base64.b64encode(patch.encode()).decode())
        elif request["object"]["spec"].get("crew", 0) > 9:
            response.update(allowed=False, status={"message": "the boat would sink"})
        body = json.dumps(review).encode()
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", len(body))
        self.end_headers()
        self.wfile.write(body)

if __name__ == "__main__":
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain("/hook/pair")
    server = socketserver.ThreadingTCPServer(("", 8443), Hook)
    server.socket = tls.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
    server.serve_forever()
