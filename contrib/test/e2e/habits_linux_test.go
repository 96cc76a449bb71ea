//go:build integration

package e2e

import (
	"fmt"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/lab"
)

// TestHabitsOfSysadminsWork types what users of Ansible, kubectl and clush try first.
func TestHabitsOfSysadminsWork(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	h := w.host(lab.HostSpec{Accounts: []lab.Account{{Name: "dana"}, {Name: "erin"}}})
	config := w.saveScript("config", fmt.Sprintf("HostName %s\nIdentityFile %s\nHost web01\nUser dana\nHost db01\nUser erin\n", h.Addr(), w.lab.KeyPath()))
	w.must("fleet", "trust", "web01", "-F", config, "--fingerprint", w.fingerprint(h))
	w.must("fleet", "team", "init", w.dir+"/team", "--git")
	w.must("fleet", "install", "web01", "db01", "-F", config, "--label", "group.old=yes")
	if out := w.must("fleet", "overview"); strings.Contains(out, "confirm") {
		t.Errorf("a typed name needs a confirmation: %s", out)
	}
	inventory := w.saveScript("hosts.json", `{"web": {"hosts": ["web01"]}, "_meta": {"hostvars": {"web01": {"http_port": 80}}}}`)
	w.shows("http_port\nfleet label web01 group.old-", "install", "--hosts", inventory, "-F", config)

	if out := w.must("fleet", "ls", "-l", "group.web", "-o", "csv=name,label.group.old"); out != "name,label.group.old\nweb01,yes\n" {
		t.Errorf("got %q", out)
	}

	// The host moves to another group. It loses the label of the group that it left, at the plane and for the team.
	inventory = w.saveScript("hosts.json", `{"all": {"children": ["web", "front"]}, "front": {"hosts": ["web01"]}}`)
	w.shows(`"field":"label.group.web","from":"yes"`, "install", "--hosts", inventory, "-F", config, "--dry-run")
	w.must("fleet", "install", "--hosts", inventory, "-F", config)
	if out := w.must("fleet", "ls", "-l", "group.front", "-o", "csv=name,label.group.web,label.group.old"); !strings.HasSuffix(out, "\nweb01,,yes\n") {
		t.Errorf("after the move, got %q", out)
	}
	w.fails(255, "no machine has the label group.web", "exec", "-l", "group.web", "--", "true")
	w.shows("dana", "exec", "-l", "group.front,!group.web", "--ignore-missing", "--", "id", "-un")

	script := w.saveScript("who.sh", "#!/bin/bash\necho $1 $(id -un)\n")
	w.shows("hello dana", "exec", "web01", "--script", script, "--", "hello")
	w.shows(`"stdout": "dana\n"`+"\n"+`"stdout": "erin\n"`, "exec", "--all", "--json", "--script", script)
	w.shows("web01 has no health checks\ndb01 has no health checks", "checks", "--all")

	w.input(`{"key": 1}`, "fleet", "file", "write", "web01:tool/new/auth.json", "--on-conflict", "merge-json")
	w.input("hello", "fleet", "file", "write", "web01:www/index.html")
	w.shows("700 700 600 ", "exec", "web01", "--", "stat", "--printf", "%a ", "tool", "tool/new", "tool/new/auth.json")
	w.shows("r-x ", "exec", "web01", "--", "stat", "--printf", "%A ", "www")
}
