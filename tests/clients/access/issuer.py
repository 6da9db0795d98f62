"""A small OpenID Connect issuer on openssl, with its files in the current folder: `serve`, or `token CLAIMS`."""

import base64, http.server, json, os, ssl, subprocess, sys, time


def openssl(line, text=b""):
    return subprocess.run(["openssl", *line.split()], input=text, capture_output=True, check=True).stdout


def encode(raw):
    return base64.urlsafe_b64encode(raw).decode().rstrip("=")


class Documents(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        modulus = bytes.fromhex(openssl("rsa -in signing.key -noout -modulus").decode().split("=")[1])
        documents = {
            "/.well-known/openid-configuration": {"issuer": url, "jwks_uri": url + "/keys"},
            "/keys": {"keys": [{"kty": "RSA", "n": encode(modulus), "e": "AQAB"}]},
        }
        body = json.dumps(documents[self.path]).encode()
        self.wfile.write(b"HTTP/1.0 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))


if sys.argv[1] == "serve":
    openssl("genrsa -out signing.key")
    openssl(
        "req -x509 -newkey rsa:2048 -nodes -keyout tls.key -out tls.crt -subj /CN=issuer"
        " -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
    )
    server, tls = http.server.HTTPServer(("127.0.0.1", 0), Documents), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain("tls.crt", "tls.key")
    server.socket, url = tls.wrap_socket(server.socket, server_side=True), f"https://127.0.0.1:{server.server_port}"
    os.symlink(url, "url")
    server.serve_forever()

claims = {"iss": os.readlink("url"), "aud": ["skiff"], "exp": time.time() + 600, "hd": "example.org"}
claims |= {"email": "ann@example.org", "groups": ["dev"]} | json.loads(sys.argv[2])
signed = ".".join(encode(json.dumps(part).encode()) for part in ({"alg": os.getenv("ALG", "RS256")}, claims))
print(signed + "." + encode(openssl("dgst -sha256 -sign signing.key", signed.encode())))
