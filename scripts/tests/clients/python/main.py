"""A client in Python (etcd-sdk-python); see ../README.md."""

import os
import sys
import threading
from urllib.parse import urlparse

import pyetcd

certificates = os.environ["CERTIFICATES"]
endpoint = urlparse(os.environ["ENDPOINTS"].split(",")[0])


def connect():
    """Logs in as alice, with a certificate and a password."""
    return pyetcd.client(
        host=endpoint.hostname,
        port=endpoint.port,
        ca_cert=f"{certificates}/ca.crt",
        cert_cert=f"{certificates}/alice.crt",
        cert_key=f"{certificates}/alice.key",
        user="alice",
        password="alice's",
        timeout=10,
    )


def check(is_so, what):
    if not is_so:
        sys.exit(f"python: {what}")


client = connect()
events, cancel = client.watch_prefix("app/py/")
for n in range(3):
    client.put(f"app/py/{n}", str(n))
check([next(events).value for _ in range(3)] == [b"0", b"1", b"2"], "the watch tells what was put")
cancel()
check([value for value, _ in client.get_prefix("app/py/")] == [b"0", b"1", b"2"], "all are there")
done, _ = client.transaction(
    compare=[client.transactions.value("app/py/0") == "0"],
    success=[client.transactions.delete("app/py/0")],
    failure=[],
)
check(done and client.get("app/py/0")[0] is None, "a transaction deletes")
try:
    client.put("other/py", "")
    check(False, "she may not write that")
except Exception as error:  # It has no class of its own.
    check("permission denied" in str(error), f"another reason: {error}")

order = []
first = client.lock("py", ttl=10)
check(first.acquire(), "a free lock")
other = connect()


def wait():
    with other.lock("py", ttl=10):
        order.append("second")


waiting = threading.Thread(target=wait)
waiting.start()
waiting.join(0.5)
order.append("first")
first.release()
waiting.join(10)
check(order == ["first", "second"], f"a lock has one owner: {order}")
other.close()
client.close()
print("python: fine")
