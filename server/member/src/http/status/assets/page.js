// Polls the member's JSON and fills the tables. Each section has its own request, so one that is slow or fails holds up no other.

import { addSamples, newestSampleTime } from "./charts.js";
import { byId, bytes, clock, count, dateAndClock, duration, element, estimate, meter, milliseconds, table, usage } from "./elements.js";

const TIMEOUT_MS = 15_000;
const TOKEN = "keelson-token";

const main = document.querySelector("main");
const login = byId("login");
let isPaused = false;
/** The prefix whose space is shown. */
let prefix = "";
/** The names of members by ID. */
let names = new Map();
/** The raft groups without a leader. */
let leaderless = [];
/** The replica sets that accept no writes. */
let failedSets = [];
/** What `keelson doctor` would report, worst first. The tiles take their colors from it. */
let findings = [];

const nameOf = (id) => names.get(id) || id;
const tinted = (level, text) => element("span", level, text);
const levelOf = (finding) => (!finding ? "" : finding.severity === "critical" ? "bad" : "warn");
const tintedBy = (name, text) => tinted(levelOf(findings.find((finding) => finding.name === name)), text);
const interval = (start, end) => [start || tinted("note", "start"), tinted("note", " to "), end ?? tinted("note", "end")];
const shownOf = (rows, total) => (total > rows.length ? `${rows.length} of ${count(total)} are shown.` : null);

/** The label, value and note of the tiles for the newest backup and the first expiry of a certificate. Ages follow the member's clock. */
function dateTiles({ members, time_seconds: now }) {
  const reporting = members.filter((member) => member.dates);
  const partial = reporting.length < members.length ? `; ${reporting.length} of ${members.length} members report` : "";
  const sorted = (field) => reporting.map(({ name, dates }) => ({ name, at: dates[field] })).filter(({ at }) => at != null).sort((a, b) => a.at - b.at);
  const note = (date, none) => (date ? `${dateAndClock(1000 * date.at)} on ${date.name}` : none) + partial;
  const age = (seconds) => tintedBy("backup-old", `${duration(seconds)} ago`);
  const left = (seconds) => tintedBy("certificate-expires", seconds > 0 ? `In ${duration(seconds)}` : "Expired");
  const backup = sorted("last_backup_seconds").at(-1);
  const expiry = sorted("certificate_expiry_seconds").at(0);
  return [
    ["Last backup", backup ? age(now - backup.at) : "Unknown", note(backup, "none reported")],
    ["Certificate expiry", expiry ? left(expiry.at - now) : "None", note(expiry, "TLS is off")],
  ];
}

/** The label, value and note of a tile for the standby that lags most, if there is a standby. */
function standbyTiles({ members }) {
  const standbys = members.filter((member) => member.lag_seconds != null).sort((a, b) => b.lag_seconds - a.lag_seconds);
  const lag = (seconds) => tintedBy("standby-lagging", seconds < 10 ? `${seconds.toFixed(1)} s` : duration(seconds));
  const others = standbys.length > 1 ? `, the highest of ${standbys.length} standbys` : "";
  return standbys.slice(0, 1).map((member) => ["Standby lag", lag(member.lag_seconds), `on ${nameOf(member.id)}${others}`]);
}

// Each function shows one response, and may return what is wrong with the cluster or missing from the response.

function showFindings(response) {
  findings = response;
  table("findings", findings, [
    ["Finding", "", (row) => tinted(levelOf(row), `${row.severity}: ${row.name}`)],
    ["Members", "text", (row) => row.members.join(", ")],
    ["Evidence", "text", (row) => row.evidence],
    ["Next", "text", (row) => [row.advice, tinted("note", ` See ${row.manual}`)]],
  ], { empty: "No findings.", stacks: true });
}

function showCluster(cluster) {
  const { members, alarms, leader } = cluster;
  names = new Map(members.map((member) => [member.id, member.name]));
  document.title = `${nameOf(cluster.member)} · Keelson`;
  byId("identity").textContent = `${nameOf(cluster.member)} · cluster ${cluster.cluster_id}`;

  const responding = members.filter((member) => member.state);
  const own = members.find((member) => member.id === cluster.member)?.state;
  const [level, health] = !leader ? ["bad", "No leader"]
    : alarms.length ? ["bad", "Alarm"]
    : failedSets.length ? ["bad", "Set unavailable"]
    : leaderless.length ? ["bad", "Group without leader"]
    : members.some((member) => !member.state && member.role !== "standby") ? ["warn", "Incomplete"]
    : findings.length ? [levelOf(findings[0]), "Needs attention"]
    : ["good", "Healthy"];
  const tile = (label, value, note) => element("div", "card", tinted("note", label), element("strong", "", value), element("span", "note", note));
  byId("tiles").replaceChildren(
    tile("Cluster", tinted(level, health), `${responding.length} of ${members.length} members report; cluster version ${cluster.cluster_version}`),
    tile("Leader", leader ? nameOf(leader) : "None", `term ${cluster.term}`),
    tile("Revision", count(cluster.revision), cluster.compact_revision ? `compacted at ${count(cluster.compact_revision)}` : "never compacted"),
    tile("Database", own ? bytes(own.db_bytes) : "Unknown", own?.quota_bytes ? `${count((100 * own.db_bytes) / own.quota_bytes)} % of the quota` : "no quota"),
    ...[...dateTiles(cluster), ...standbyTiles(cluster)].map((parts) => tile(...parts)),
  );

  const reported = (content) => (member) => (member.state ? content(member.state, member) : null);
  const disk = ({ disk_bytes: size, disk_free_bytes: free }) => (size == null || free == null ? "unknown" : [`${bytes(free)} free`, meter(size - free, size)]);
  table("members", members, [
    ["Name", "text", (member) => member.name || "(not started)"],
    ["ID", "key", (member) => member.id],
    ["Role", "text", (member) => [member.role, member.missing && tinted("warn", ` (${member.missing})`)]],
    ["Version", "", (member) => member.version ?? "unknown"],
    ["Lag (revisions)", "number", reported((state, member) => count(member.lag_revisions))],
    ["Database and quota", "number", reported((state) => usage(bytes, state.db_bytes, state.quota_bytes))],
    ["Disk", "number", reported(disk)],
  ]);

  const rejected = (number) => tinted(number ? "warn" : "", count(number));
  table("classes", cluster.classes, [
    ["Class", "", (row) => row.name],
    ["Served", "number", (row) => count(row.served)],
    ["Waiting", "number", (row) => count(row.waiting)],
    ["Shed", "number", (row) => rejected(row.shed)],
    ["Rate-limited", "number", (row) => rejected(row.rate_limited)],
  ]);
  const limited = (format, used, soft, hard) =>
    hard == null && soft != null ? tinted(used > soft ? "warn" : "", `${format(used)}, soft limit ${format(soft)}`) : usage(format, used, hard, soft ?? undefined);
  table("quotas", cluster.quotas, [
    ["Prefix", "key", (row) => [row.prefix, row.exact ? null : tinted("note", " (counting)")]],
    ["Bytes", "number", (row) => limited(bytes, row.bytes, row.soft_bytes, row.hard_bytes)],
    ["Keys", "number", (row) => limited(count, row.keys, row.soft_keys, row.hard_keys)],
  ], { empty: "The policy has no quotas.", note: shownOf(cluster.quotas, cluster.quota_count), stacks: true });

  return alarms.map((alarm) => `Alarm ${alarm.kind} on ${nameOf(alarm.member)}.`).join(" ");
}

function showSets({ sets, moves, move_count, paused, bytes_per_second, waits_for_compaction }) {
  const isDivided = sets.length > 1;
  byId("replica-sets").hidden = byId("sets-link").hidden = !isDivided;
  failedSets = sets.filter((row) => isDivided && ["unavailable", "leaderless"].includes(row.state));
  const reported = (content) => ({ figures }) => (figures ? content(figures) : null);
  table("sets", sets, [
    ["Set", "", (row) => String(row.set)],
    ["State", "", (row) => tinted(failedSets.includes(row) ? "bad" : row.state === "active" ? "good" : "warn", row.state)],
    ["Members", "text", (row) => row.members.map(nameOf).sort().join(", ")],
    ["Groups", "", (row) => row.groups.join(", ")],
    ["Ranges", "number", (row) => count(row.ranges)],
    ["Keys", "number", reported((figures) => count(figures.keys))],
    ["Live", "number", reported((figures) => bytes(figures.live_bytes))],
    ["Database and quota", "number", reported((figures) => usage(bytes, figures.db_bytes, figures.quota_bytes))],
  ]);
  byId("pace").textContent = paused ? "paused" : waits_for_compaction ? "waiting for a compaction" : `up to ${bytes(bytes_per_second)}/s`;
  table("moves", moves, [
    ["Range", "key", (row) => interval(row.start, row.end)],
    ["From set", "number", (row) => String(row.from_set)],
    ["To set", "number", (row) => String(row.to_set)],
    ["Keys moved", "number", (row) => count(row.moved_keys)],
    ["Bytes moved", "number", (row) => bytes(row.moved_bytes)],
  ], { note: shownOf(moves, move_count) });

  return failedSets.map((row) => `Replica set ${row.set} is ${row.state}.`).join(" ");
}

function showRanges({ groups, ranges, range_count }) {
  byId("raft").hidden = byId("raft-link").hidden = groups.length <= 1 && range_count <= 1;
  leaderless = groups.filter((group) => !group.leader);
  table("groups", groups, [
    ["Group", "", (row) => (row.group ? String(row.group) : "0 (home)")],
    ["Leader", "text", (row) => (row.leader ? nameOf(row.leader) : tinted("bad", "none"))],
    ["Term", "number", (row) => count(row.term)],
    ["Voters", "number", (row) => count(row.voters)],
    ["Ranges", "number", (row) => count(row.ranges)],
    ["Keys", "number", (row) => count(row.keys)],
  ]);
  table("ranges", ranges, [
    ["Range", "key", (row) => interval(row.start, row.end)],
    ["Group", "number", (row) => String(row.group)],
    ["Keys", "number", (row) => count(row.keys)],
    ["Size", "number", (row) => bytes(row.bytes)],
    ["Writes/s", "number", (row) => count(row.writes_per_second)],
  ], { note: shownOf(ranges, range_count) });
}

function showActivity(report) {
  const idle = { empty: "No requests." };
  const rates = [
    ["Writes/s", "number", ({ rates }) => estimate(count, rates.writes, rates.writes >= rates.reads ? rates.error : 0)],
    ["Reads/s", "number", ({ rates }) => estimate(count, rates.reads, rates.writes < rates.reads ? rates.error : 0)],
    ["Written/s", "number", ({ rates }) => bytes(rates.write_bytes)],
    ["Read/s", "number", ({ rates }) => bytes(rates.read_bytes)],
  ];
  const who = ({ client }) => [client.user, client.user_agent, client.address].filter(Boolean).join(" · ");
  table("clients", report.clients, [["User · user agent · address", "key", who], ...rates], idle);
  table("busy-prefixes", report.prefixes, [["Prefix", "key", (row) => row.name || "* (no further /)"], ...rates], idle);
  table("hot-keys", report.keys, [["Key", "key", (row) => row.name], ...rates], idle);

  const watched = ({ key, range_end }) => (range_end ? interval(key, range_end === "\\x00" ? null : range_end) : key);
  table("watchers", report.watchers, [
    ["Range", "key", watched],
    ["Client", "key", who],
    ["Member", "", (row) => row.member],
    ["Lag (revisions)", "number", (row) => tinted(row.reads_history ? "warn" : "", count(row.lag_revisions))],
    ["Queued", "number", (row) => bytes(row.queued_bytes)],
  ], { note: `${count(report.watcher_count)} in all, ${count(report.lagging_watcher_count)} lagging.` });

  const took = (heading, field) => [heading, "number", (row) => milliseconds(row[field])];
  table("slowest", report.slowest, [
    ["Request", "key", (row) => [`${row.method} ${row.key}`, row.outcome === "OK" ? null : tinted("bad", ` ${row.outcome}`)]],
    ["Client", "key", who],
    ["Member", "", (row) => row.member],
    ["Time", "", (row) => clock(row.time_ms)],
    took("Total", "total_ms"),
    took("Queue", "queue_ms"),
    took("Raft", "raft_ms"),
    took("Execute", "execute_ms"),
    took("Send", "send_ms"),
  ], idle);

  table("events", report.events, [
    ["Time", "", (row) => dateAndClock(row.time_ms)],
    ["Kind", "", (row) => tinted(["alarm", "outage", "repair", "install"].includes(row.kind) ? "warn" : "", row.kind)],
    ["Event", "text", (row) => row.text],
    ["Seen by", "text", (row) => row.members.join(", ")],
  ], { stacks: true });

  const missing = report.members.filter((member) => member.missing);
  return missing.map((member) => `Not included: ${member.name || member.id} (${member.missing}).`).join(" ");
}

function showSpace(space) {
  const { total } = space;
  byId("space-total").textContent = `${space.sampled ? "about " : ""}${count(total.keys)} keys, ${bytes(total.live_bytes)} live, ${bytes(total.history_bytes)} of history`;
  const show = (id, { rows, more }, heading, name = (row) => row.name) =>
    table(id, rows, [
      [heading, "key", name],
      ["Keys", "number", (row) => estimate(count, row.keys, row.keys_error)],
      ["Live", "number", (row) => estimate(bytes, row.live_bytes, row.bytes_error)],
      ["History", "number", (row) => estimate(bytes, row.history_bytes, row.bytes_error)],
    ], { note: more && "Smaller ones are left out." });
  show("prefixes", space.prefixes, "Prefix", ({ name }) => {
    if (name === total.name) return [`${name}*`, tinted("note", " (no further /)")];
    const button = element("button", "link", name);
    button.addEventListener("click", () => setPrefix(name));
    return button;
  });
  show("namespaces", space.namespaces, "Namespace");
  show("resources", space.resources, "Resource");
  show("api-groups", space.api_groups, "API group");
  byId("kubernetes").hidden = !space.resources.rows.length;
  table("largest-keys", space.largest_keys, [
    ["Key", "key", (row) => row.key],
    ["Size", "number", (row) => bytes(row.bytes)],
    ["Version", "number", (row) => count(row.version)],
  ], { note: space.unread_value_bytes_max && `Values of up to ${bytes(space.unread_value_bytes_max)} may be missing.` });
}

// Polling

/** Resolves to the JSON at `path`; rejects with the server's text and `status`, if there was a response. */
async function request(path, options = {}) {
  const token = sessionStorage.getItem(TOKEN);
  const headers = { "content-type": "application/json", ...(token && { authorization: `Bearer ${token}` }) };
  const response = await fetch(path, { ...options, headers, signal: AbortSignal.timeout(TIMEOUT_MS) }).catch(() => {
    throw new Error("the member does not respond");
  });
  if (!response.ok) throw Object.assign(new Error((await response.text()).trim()), { status: response.status });
  return response.json();
}

/** Keeps section `id` current. Returns a function that refreshes it at once. */
function poll(id, intervalMs, path, show) {
  const problem = byId(id).querySelector(".problem");
  let timer, newest, updated;
  const tick = () => (isPaused || document.hidden || !login.hidden ? (timer = setTimeout(tick, 500)) : refresh());
  async function refresh() {
    clearTimeout(timer);
    const pending = (newest = request(path()));
    const { response, error } = await pending.then((response) => ({ response }), (error) => ({ error }));
    if (pending !== newest) return;
    timer = setTimeout(tick, error ? Math.min(intervalMs, 3000) : intervalMs);
    if (error?.status === 401 || error?.status === 403) return askForLogin(error);
    main.hidden = !login.hidden;
    byId(id).classList.toggle("stale", Boolean(error));
    if (!error) updated = Date.now();
    const text = error ? `${updated ? `Not updated since ${clock(updated)}` : "Not available"}: ${error.message}.` : show(response) ?? "";
    if (problem.textContent !== text) problem.textContent = text;
    problem.hidden = !text;
  }
  return refresh;
}

const refresh = {
  cluster: poll("overview", 2000, () => "api/cluster", showCluster),
  findings: poll("doctor", 5000, () => "api/findings", showFindings),
  sets: poll("replica-sets", 10_000, () => "api/sets", showSets),
  samples: poll("charts", 5000, () => `api/samples?after=${newestSampleTime()}`, addSamples),
  activity: poll("activity", 3000, () => `api/activity?sort=${byId("sort").value}`, showActivity),
  space: poll("space", 15_000, () => `api/space?prefix=${encodeURIComponent(prefix)}`, showSpace),
  ranges: poll("raft", 10_000, () => "api/ranges", showRanges),
};

async function start() {
  byId("log-out").hidden = !sessionStorage.getItem(TOKEN);
  // First, since it has the members' names and tells whether a login is needed.
  await refresh.cluster();
  if (login.hidden) [refresh.findings, refresh.sets, refresh.samples, refresh.activity, refresh.space, refresh.ranges].forEach((section) => section());
}

function askForLogin(error) {
  if (!login.hidden) return;
  const expired = sessionStorage.getItem(TOKEN) ? "The session has expired." : "";
  byId("login-error").textContent = error.status === 403 ? "This user does not have the role root." : expired;
  sessionStorage.removeItem(TOKEN);
  main.hidden = byId("log-out").hidden = true;
  login.hidden = false;
  login.elements.user.focus();
}

function setPrefix(text) {
  byId("prefix").value = prefix = text;
  getSelection().removeAllRanges();
  refresh.space();
}

login.addEventListener("submit", async (event) => {
  event.preventDefault();
  try {
    const body = JSON.stringify(Object.fromEntries(new FormData(login)));
    sessionStorage.setItem(TOKEN, (await request("api/login", { method: "POST", body })).token);
  } catch (error) {
    byId("login-error").textContent = error.message;
    return;
  }
  login.reset();
  login.hidden = true;
  start();
});
byId("log-out").addEventListener("click", () => {
  sessionStorage.removeItem(TOKEN);
  location.reload();
});
byId("pause").addEventListener("click", () => {
  isPaused = !isPaused;
  byId("pause").textContent = isPaused ? "Resume" : "Pause";
});
byId("sort").addEventListener("change", refresh.activity);
byId("prefix-form").addEventListener("submit", (event) => {
  event.preventDefault();
  setPrefix(byId("prefix").value);
});
byId("up").addEventListener("click", () => setPrefix(prefix.replace(/[^/]*\/?$/, "")));

start();
