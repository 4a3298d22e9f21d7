"""The checks of check.sh, which starts the cluster and calls this."""

import argparse
import os
import re
import signal
import subprocess
import threading
import time
from pathlib import Path

import offenders
from playwright.sync_api import Browser, Locator, Page, expect, sync_playwright

MARKUP = "<img src=x onerror=alert(1)>"
SECRET = "value-that-is-never-shown"
SCREENS = {"laptop": (1366, 900), "phone": (390, 844)}


def first_row(page: Page, table: str) -> Locator:
    return page.locator(f"#{table} tbody tr").first


def terminal(server: str, port: int, *words: str) -> str:
    command = [server, *words, "--endpoints", f"http://127.0.0.1:{port}"]
    text = subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, timeout=60).stdout
    assert not re.search(r"[^\n -~±]", text), f"keelson {words[0]} prints control characters: {text!r}"
    return text


def check_first_line(text: str, heading: str, want: str) -> None:
    """Checks the first row of the table whose header line matches `heading`."""
    row = re.search(rf"^.*{heading}.*\n(.*)", text, re.MULTILINE)
    assert row and want in row[1], f"{want} is not the first row under {heading}:\n{text}"


def check_terminal(server: str, port: int) -> None:
    top, du = terminal(server, port, "top", "--once"), terminal(server, port, "du")
    print(top, du, sep="\n")
    check_first_line(top, r"WRITES/S.*CLIENT", offenders.HEAVY_WRITER)
    check_first_line(top, r"LAG .*WATCHER", offenders.STALLED_WATCHER)
    check_first_line(du, r"NAMESPACE", offenders.BLOATED_NAMESPACE)


def check_offenders(page: Page) -> None:
    for table, want in [
        ("clients", offenders.HEAVY_WRITER),
        ("busy-prefixes", offenders.HOT_PREFIX),
        ("hot-keys", offenders.HOT_KEYS),
        ("watchers", offenders.STALLED_WATCHER),
        ("namespaces", offenders.BLOATED_NAMESPACE),
        ("quotas", offenders.WATCHED_PREFIX),
    ]:
        expect(first_row(page, table)).to_contain_text(want)
    expect(page.locator("#findings tr", has_text="watcher-lagging")).to_contain_text(offenders.STALLED_WATCHER)
    expect(page.locator("#findings tr", has_text="prefix-quota")).to_contain_text(offenders.WATCHED_PREFIX)
    expect(page.locator("#tiles")).to_contain_text("Needs attention")
    expect(page.locator("#members tbody tr")).to_have_count(3)
    expect(page.locator("#groups tbody tr")).to_have_count(3)
    expect(page.locator("#events tbody tr").first).to_be_visible()
    expect(page.locator("#plots svg")).to_have_count(6)
    expect(page.locator(".legend button", has_text="cluster revisions")).to_contain_text(re.compile("[1-9]"))


def check_charts(page: Page, screenshot: Path) -> None:
    """Replaces the member's samples with none, and then with a known hour in which reads pause around the middle sample."""
    samples: list[dict[str, int | None]] = []
    page.route("**/api/samples?*", lambda route: route.fulfill(json=samples))
    page.reload()
    chart = page.locator(".plot", has_text="Read latency")
    values, drawing = chart.locator(".value"), chart.locator("svg")
    expect(values).to_have_text(["–", "–"])

    for n in range(61):
        p50 = None if n in (29, 31) else n + 1
        samples.append({"time_ms": 1_700_000_000_000 + n * 59_000, "read_p50_ms": p50, "read_p99_ms": 900, "db_bytes": n << 30})
    page.reload()
    expect(values).to_have_text(["61 ms", "900 ms"])
    expect(chart.locator(".line").first).to_have_attribute("d", re.compile(r"^(M[^M]+){3}$"))
    expect(chart.locator("circle")).to_have_count(1)
    drawing.hover(position={"x": float(chart.locator("circle").get_attribute("cx") or ""), "y": 50})
    expect(values).to_have_text(["31 ms", "900 ms"])
    expect(page.locator(".plot", has_text="Database size").locator(".value")).to_have_text(["30 GiB", "–", "–"])
    expect(page.locator(".plot .cursor")).to_have_count(6)
    page.screenshot(path=screenshot)

    expect(drawing).to_contain_text("500 ms")
    chart.get_by_role("button", name="p99").click()
    expect(values).to_have_text(["61 ms", "900 ms"])
    expect(chart.locator(".line")).to_have_count(1)
    expect(drawing).to_contain_text("60 ms")
    page.close()


def check_width(page: Page) -> None:
    """Neither the page nor a table needs scrolling sideways."""
    too_wide = page.evaluate(
        """[document.documentElement, ...document.querySelectorAll('.card > div[id]')]
            .filter(node => node.scrollWidth > node.clientWidth + 1).map(node => node.id || node.tagName)"""
    )
    assert not too_wide, f"too wide at {page.viewport_size}: {too_wide}"


def check_markup(page: Page, server: str, port: int) -> None:
    client = offenders.Client(port, MARKUP)
    key = f"/{MARKUP}/".encode() + b"\x1b[2J\xff\xe2\x80\xae/" + b"k" * 300
    for _ in range(20):
        client.put(key, SECRET.encode() * 4000)
    page.select_option("#sort", "bytes")
    for table in ["clients", "hot-keys"]:
        expect(page.locator(f"#{table}")).to_contain_text(MARKUP)
    assert MARKUP in terminal(server, port, "top", "--once", "--sort", "bytes")
    assert r"\x1b[2J" in terminal(server, port, "du", f"/{MARKUP}/")

    page.fill("#prefix", "/")
    page.press("#prefix", "Enter")
    page.locator("#prefixes button", has_text=MARKUP).click()
    page.locator("#prefixes button", has_text=r"\x1b[2J\xff\xe2\x80\xae").click()
    expect(first_row(page, "prefixes")).to_contain_text("k" * 200)
    expect(first_row(page, "largest-keys")).to_contain_text(MARKUP)
    expect(page.locator("main img")).to_have_count(0)
    assert SECRET not in page.content(), "the page shows a value"
    check_width(page)
    page.click("#up")
    expect(page.locator("#prefix")).to_have_value(f"/{MARKUP}/")


def check_missing_member(page: Page, pid: int, screenshot: Path) -> None:
    os.kill(pid, signal.SIGSTOP)
    try:
        expect(page.locator("#members tr", has_text="m3")).to_contain_text("did not respond")
        expect(first_row(page, "findings")).to_contain_text(re.compile("critical: quorum-at-risk.*m3"))
        expect(page.locator("#activity .problem")).to_contain_text("Not included: m3")
        expect(page.locator("#events")).to_contain_text("election")
        page.screenshot(path=screenshot, full_page=True)
    finally:
        os.kill(pid, signal.SIGCONT)
    expect(page.locator("#findings")).not_to_contain_text("quorum-at-risk")
    expect(page.locator("#tiles")).to_contain_text("3 of 3 members report")


def check_lost_connection(page: Page) -> None:
    page.context.set_offline(True)
    expect(page.locator("#overview .problem")).to_contain_text("Not updated since")
    page.context.set_offline(False)
    expect(page.locator("#overview .problem")).to_be_hidden()


def check_login(page: Page, port: int, screenshot: Path) -> None:
    client = offenders.Client(port, "admin")
    for user in ["root", "alice"]:
        client.call("auth/user/add", {"name": user, "password": user})
    client.call("auth/user/grant", {"user": "root", "role": "root"})
    client.call("auth/enable", {})

    def log_in(user: str, password: str) -> None:
        page.fill("[name=user]", user)
        page.fill("[name=password]", password)
        page.click("#login button")

    expect(page.locator("main")).to_be_hidden()
    log_in("root", "wrong")
    expect(page.locator("#login-error")).to_contain_text("authentication failed")
    page.screenshot(path=screenshot)
    log_in("alice", "alice")
    expect(page.locator("#login-error")).to_contain_text("does not have the role root")
    log_in("root", "root")
    expect(first_row(page, "members")).to_be_visible()
    page.reload()
    expect(first_row(page, "namespaces")).to_be_visible()
    page.click("#log-out")
    expect(page.locator("#login")).to_be_visible()
    expect(page.locator("td")).to_have_count(0)


def open_page(browser: Browser, url: str, screen: str, complaints: list[str]) -> Page:
    """Opens the page. Script errors, dialogs, CSP violations and requests to other sites go to `complaints`."""
    width, height = SCREENS[screen]
    page = browser.new_page(viewport={"width": width, "height": height}, is_mobile=screen == "phone")
    page.on("pageerror", lambda error: complaints.append(f"script error: {error}"))
    page.on("dialog", lambda dialog: complaints.append(f"dialog: {dialog.message}"))
    page.on("request", lambda request: None if request.url.startswith(url) else complaints.append(request.url))
    page.on(
        "console",
        lambda line: complaints.append(line.text) if line.type == "error" and "Failed to load" not in line.text else None,
    )
    page.goto(url)
    return page


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for name, kind in [("server", str), ("chromium", str), ("screenshots", Path)]:
        parser.add_argument(f"--{name}", type=kind, required=True)
    for name in ["port", "third-pid", "load-seconds"]:
        parser.add_argument(f"--{name}", type=int, required=True)
    args = parser.parse_args()
    expect.set_options(timeout=30_000)

    # The offenders use other members than the first, which the terminal and the page ask.
    watch = offenders.stall_watcher(args.port + 20)
    offenders.bloat_namespace(args.port + 10)
    stop = threading.Event()
    writers = offenders.write_heavily(args.port + 10, stop)
    time.sleep(args.load_seconds)
    check_terminal(args.server, args.port)

    url = f"http://127.0.0.1:{args.port + 2}/"
    complaints: list[str] = []
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=args.chromium, args=["--disable-gpu", "--disable-quic"])
        for screen in SCREENS:
            page = open_page(browser, url, screen, complaints)
            check_offenders(page)
            check_width(page)
            page.screenshot(path=args.screenshots / f"{screen}-light.png", full_page=True)
            page.emulate_media(color_scheme="dark")
            expect(page.locator(".plot .line").first).to_have_css("stroke", "rgb(108, 176, 255)")
            page.screenshot(path=args.screenshots / f"{screen}-dark.png", full_page=True)
            page.close()
        print("ok: each offender is the first row of its table")
        stop.set()
        for writer in writers:
            writer.join()
        watch.close()

        check_charts(open_page(browser, url, "laptop", complaints), args.screenshots / "charts.png")
        print("ok: the charts show gaps, and the values under the pointer")

        page = open_page(browser, url, "laptop", complaints)
        check_markup(page, args.server, args.port)
        page.screenshot(path=args.screenshots / "markup.png", full_page=True)
        print("ok: markup and control characters are shown as text")
        check_missing_member(page, args.third_pid, args.screenshots / "missing-member.png")
        check_lost_connection(page)
        print("ok: the page says what is missing")
        check_login(page, args.port, args.screenshots / "login.png")
        print("ok: with authentication, only root sees data")
    assert not complaints, complaints


if __name__ == "__main__":
    main()
