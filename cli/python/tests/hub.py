"""A mock of Hugging Face on loopback, which serves the files in a cache of huggingface_hub."""

import hashlib
import threading
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import unquote

COMMIT = "c0" * 20


def folder_of(cache, repository):
    return Path(cache, "models--" + repository.replace("/", "--"))


def add_to_cache(cache, repository, save):
    """Lays out the files that a function saves to a directory as if they had been downloaded, and returns that."""
    folder = folder_of(cache, repository)
    snapshot = folder / "snapshots" / COMMIT
    for directory in (snapshot, folder / "blobs", folder / "refs"):
        directory.mkdir(parents=True)
    (folder / "refs" / "main").write_text(COMMIT)
    save(snapshot)
    for path in list(snapshot.iterdir()):
        path.symlink_to(path.rename(folder / "blobs" / hashlib.sha256(path.read_bytes()).hexdigest()))
    return snapshot


class Handler(BaseHTTPRequestHandler):
    def log_message(self, *_):
        pass

    def reply(self, status, headers):
        self.send_response(status)
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()

    def do_GET(self):
        hub = self.server
        hub.requests.append(self.headers)
        repository, _, name = unquote(self.path).removeprefix("/cdn")[1:].partition("/resolve/")
        path = folder_of(hub.cache, repository) / "snapshots" / name
        if hub.refusal or not path.is_file():
            self.reply(hub.refusal or 404, {})
        elif not self.path.startswith("/cdn/"):
            self.reply(302, {"Location": "/cdn" + self.path, "X-Linked-Etag": f'"{path.resolve().name}"'})
        elif self.command == "HEAD":
            self.reply(200, {"Content-Length": path.stat().st_size})
        else:
            first, last = map(int, self.headers["Range"].removeprefix("bytes=").split("-"))
            length = last + 1 - first
            self.reply(206, {"Content-Range": f"bytes {first}-{last}/{path.stat().st_size}", "Content-Length": length})
            with path.open("rb") as file, suppress(ConnectionError):
                self.connection.sendfile(file, first, length)

    do_HEAD = do_GET


@contextmanager
def mock_hub(cache):
    """Yields a server with a url, the headers of its requests, and a refusal, which is a status for all of them."""
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as hub:
        hub.cache, hub.requests, hub.refusal = cache, [], None
        hub.url = f"http://127.0.0.1:{hub.server_port}"
        thread = threading.Thread(target=hub.serve_forever, args=[0.05])
        thread.start()
        try:
            yield hub
        finally:
            hub.shutdown()
            thread.join()
