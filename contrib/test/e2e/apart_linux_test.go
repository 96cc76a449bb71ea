//go:build integration

package e2e

import (
	"encoding/json"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/core/protocol/wire"
)

// requestSessions returns a shell command that asks an agent for its sessions, with the
// given token and through `agentd bridge`, and prints the response.
func requestSessions(agentd, token string) string {
	return "printf 'GET /v1/sessions HTTP/1.1\\r\\nHost: a\\r\\nAuthorization: Bearer %s\\r\\nConnection: close\\r\\n\\r\\n' '" +
		token + "' | " + agentd + " bridge"
}

// TestSystemScopeSeparatesAccounts installs the agents of two accounts in system scope. The
// same service manager runs both agents, and their data directories have the same parent.
func TestSystemScopeSeparatesAccounts(t *testing.T) { // R31, R33
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{Accounts: []lab.Account{{Name: "dana", NoLinger: true}, {Name: "erin", NoLinger: true}}})
	w.sh(h, "root", "printf 'dana ALL=(ALL) NOPASSWD: ALL\nerin ALL=(ALL) NOPASSWD: ALL\n' > /etc/sudoers.d/both")
	w.install(h, "dana", "box-1", "--scope", "system")
	w.install(h, "erin", "box-2", "--scope", "system")
	w.checkAccountsSeparated(h, "/var/lib/fleet-agent/dana", "/var/lib/fleet-agent/erin")
	for _, dir := range []string{"/var/lib/fleet-agent", "/run/fleet-agent"} {
		if out := w.sh(h, "root", "stat -c '%a %U' "+dir); out != "755 root\n" && out != "711 root\n" {
			t.Errorf("%s has mode and owner %s", dir, out)
		}
	}

	// Uninstalling one agent leaves the other running.
	w.must("fleet", "uninstall", "box-1")
	if r := w.run("fleet", "exec", "box-2", "--", "id", "-un"); r.out != "erin\n" {
		t.Errorf("box-2 does not run commands after box-1 was uninstalled: %s", r)
	}
}

// checkAccountsSeparated checks that two accounts on one host can neither see nor reach
// each other's files, sockets, tokens and sessions. danaDir and erinDir are the data
// directories of the agents behind box-1 and box-2.
func (w *world) checkAccountsSeparated(h *lab.Host, danaDir, erinDir string) { // R31, R33
	t := w.t
	const hidden = "Zx93-secret-of-dana"
	var s wire.Session
	r := w.input("SECRET="+hidden+"\n", "fleet", "exec", "--detach", "--json", "--env-file", "-", "box-1", "--", "sh", "-c", "sleep 600; : $SECRET")
	if err := json.Unmarshal([]byte(r.out), &s); err != nil || s.ID == "" {
		t.Fatalf("want a session with an ID, got %s", r)
	}
	defer func() {
		w.must("fleet", "kill", "box-1", s.ID, "--signal", "KILL")
	}()
	data := strings.TrimSpace(w.sh(h, "dana", "echo "+danaDir))
	sockets := strings.Fields(w.sh(h, "root", "find /run /tmp -type s -user dana -name '*.sock' -path '*fleet*' 2>/dev/null || true"))
	if len(sockets) < 3 { // there must be agent.sock, mint.sock and the session's socket
		t.Fatalf("dana has the sockets %q, want at least 3", sockets)
	}

	// erin cannot see or read anything that belongs to dana.
	for _, path := range append([]string{data + "/.", data + "/credential", data + "/installation", data + "/sessions", data + "/current/agentd"}, sockets...) {
		if out := w.sh(h, "erin", "if ls -ld "+path+" >/dev/null 2>&1 || cat "+path+" >/dev/null 2>&1; then echo seen; fi"); out != "" {
			t.Errorf("erin sees %s", path)
		}
	}

	for _, dir := range []string{data, sockets[0][:strings.LastIndex(sockets[0], "/")]} {
		if mode := w.sh(h, "root", "stat -c '%a %U' "+dir); mode != "700 dana\n" {
			t.Errorf("%s has mode and owner %s", dir, mode)
		}
	}

	if modes := w.sh(h, "root", "stat -c '%a %U' "+strings.Join(sockets, " ")+" | sort -u"); modes != "600 dana\n" {
		t.Errorf("dana's sockets have modes and owners %q", modes)
	}
	if abstract := w.sh(h, "root", "grep -E ' @.*(agent|fleet|shim|s_)' /proc/net/unix | grep -v -E '@/?(org|run/systemd|tmp/dbus)' || true"); strings.Contains(
		abstract, "fleet") || strings.Contains(abstract, "agentd") {
		t.Errorf("fleet uses an abstract socket, which every account can reach:\n%s", abstract)
	}
	if argv := w.sh(h, "erin", "cat /proc/[0-9]*/cmdline 2>/dev/null | tr '\\0' ' '"); strings.Contains(argv, hidden) ||
		strings.Contains(argv, "fa_") || strings.Contains(argv, "fm_") || strings.Contains(argv, "fs_") {
		t.Error("erin reads a secret in the arguments of dana's programs")
	}

	if env := w.sh(h, "erin", "cat /proc/[0-9]*/environ 2>/dev/null | tr '\\0' ' '"); strings.Contains(env, hidden) {
		t.Error("erin reads the environment of dana's session")
	}

	// A token works only at the agent that issued it.
	agentd, erinAgentd := danaDir+"/current/agentd", erinDir+"/current/agentd"
	token := map[string]string{"dana": strings.TrimSpace(w.sh(h, "dana", agentd+" token")), "erin": strings.TrimSpace(w.sh(h, "erin", erinAgentd+" token"))}
	if got := w.sh(h, "dana", requestSessions(agentd, token["dana"])); !strings.HasPrefix(got, "HTTP/1.1 200 ") || !strings.Contains(got, s.ID) {
		t.Fatalf("dana's agent answers dana's token with %q", got)
	}
	if got := w.sh(h, "erin", requestSessions(erinAgentd, token["dana"])); !strings.HasPrefix(got, "HTTP/1.1 401 ") ||
		!strings.HasSuffix(got, `{"error":{"code":"unauthorized"}}`+"\n") {
		t.Errorf("erin's agent answers dana's token with %q", got)
	}
	if got := w.sh(h, "erin", requestSessions(erinAgentd, token["erin"])); !strings.HasPrefix(got, "HTTP/1.1 200 ") || strings.Contains(got, s.ID) {
		t.Errorf("erin's agent answers erin's token with %q", got)
	}
	run := sockets[0][:strings.LastIndex(sockets[0], "/")]
	if got := w.sh(h, "erin",
		requestSessions(erinAgentd, token["dana"])+" --data "+data+" --runtime "+run+" 2>/dev/null || true"); strings.Contains(got, "HTTP/") {
		t.Errorf("erin reached dana's agent with dana's token: %q", got)
	}

	// fleet cannot reach the other account's session either, and refuses to link box-1 to
	// erin's account.
	w.fails(255, "no such session", "attach", "box-2", s.ID)
	if out := w.must("fleet", "sessions", "--json", "box-2"); strings.Contains(out, s.ID) {
		t.Errorf("box-2 lists a session of the other account: %s", out)
	}
	if out := w.must("fleet", "sessions", "--running", "box-1"); !strings.Contains(out, "sh -c 'sleep 600; : $SECRET'") {
		t.Errorf("dana does not see the whole command: %s", out)
	}
	one, two := w.show("box-1"), w.show("box-2")
	if one.ID == two.ID {
		t.Fatal("two accounts have the same machine record")
	}
	w.must("fleet", "rename", two.ID, "box-1")
	if out := w.must("fleet", "ls", "box-1"); !strings.Contains(out, one.ID[:10]+"  dana\n") || !strings.Contains(out, two.ID[:10]+"  erin\n") {
		t.Errorf("the table does not tell two accounts with one name apart: %s", out)
	}
	w.must("fleet", "rename", two.ID[:10], "box-2")
	w.fails(9, two.ID, append([]string{"host", "link", one.ID}, w.dest(h, "erin")...)...)
	if r := w.run("fleet", "exec", "box-1", "--", "id", "-un"); r.out != "dana\n" {
		t.Errorf("box-1 does not run commands as dana after the refused link: %s", r)
	}
}
