//go:build integration

package cli_test

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/planed/admin"
)

// status reads the status of the running plane.
func (p *plane) status() (s admin.Status) {
	p.t.Helper()
	out, errOut, exit := planed(p.t, "status", "--json", "--data", p.dir)
	if exit != 0 || json.Unmarshal([]byte(out), &s) != nil {
		p.t.Fatalf("planed status --json: got exit %v, stdout %q, stderr %q; want exit 0 and JSON", exit, out, errOut)
	}
	return s
}

func TestOldAuditEntriesAreRemovedAfterExport(t *testing.T) {
	t.Parallel()
	sink := filepath.Join(t.TempDir(), "audit.jsonl")
	p := newPlane(t, "--audit-sink", sink)
	owner := p.owner()
	for i := range 6 {
		b := p.newBox()
		b.admit(owner, fmt.Sprintf("box-%d", i))
	}

	dir := t.TempDir()
	run := func(args ...string) (string, string, int) {
		t.Helper()
		return planed(t, append(args, "--data", p.dir)...)
	}

	must := func(words string, args ...string) {
		t.Helper()
		if out, errOut, exit := run(args...); exit != 0 || !strings.Contains(out, words) {
			t.Fatalf("planed %v: exit %d, %q %q", args, exit, out, errOut)
		}
	}

	refused := func(words string, args ...string) {
		t.Helper()
		if _, errOut, exit := run(args...); exit != fault.Refused || !strings.Contains(errOut, words) {
			t.Fatalf("planed %v: exit %d, %q", args, exit, errOut)
		}
	}

	before := p.status()
	if before.AuditEntries != int64(before.AuditHead.Seq) || before.AuditBytes < 100*before.AuditEntries {
		t.Fatalf("status: got %+v, want every audit entry counted, at 100 bytes or more each", before)
	}

	p.until("the sink has all entries", func() bool {
		b, err := os.ReadFile(sink)
		return err == nil && strings.Contains(string(b), before.AuditHead.Hash+`"}`)
	})

	file := filepath.Join(dir, "all.jsonl")
	must(fmt.Sprintf("entries 1 to %d", before.AuditHead.Seq), "audit", "export", file)
	refused("already exists", "audit", "export", file)
	if st, err := os.Stat(file); err != nil || st.Mode().Perm() != 0o600 {
		t.Errorf("os.Stat(file): got %v, error %v; want mode 0600 and no error", st, err)
	}

	// Each of these copies lacks or alters an entry that would be removed, so the prune must be refused.
	b, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	lines := strings.SplitAfter(string(b), "\n")
	for name, c := range map[string]struct{ text, words string }{
		"late":    {strings.Join(lines[1:], ""), "does not contain all audit entries"},
		"short":   {strings.Join(lines[:2], ""), "ends at entry 2"},
		"gap":     {lines[0] + strings.Join(lines[2:], ""), "not a valid copy"},
		"changed": {strings.Replace(string(b), "local:", "remote:", 1), "not a valid copy"},
		"empty":   {"", "ends at entry 0"},
	} {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(c.text), 0o600); err != nil {
			t.Fatal(err)
		}
		refused(c.words, "audit", "prune", "--before", "6", "--exported", path)
	}
	if now := p.status(); now.AuditHead != before.AuditHead {
		t.Fatalf("a refused removal changed the log: %+v", now.AuditHead)
	}

	must("begins with entry 4", "audit", "prune", "--before", "4", "--exported", file)
	must("nothing to remove", "audit", "prune", "--before", "4", "--exported", file)
	must("nothing to remove", "audit", "prune", "--before", "2020-01-31", "--exported", file)
	if now := p.status(); now.AuditEntries != before.AuditEntries-3+1 || now.AuditBytes >= before.AuditBytes {
		t.Errorf("%d entries of %d bytes, before %d of %d", now.AuditEntries, now.AuditBytes, before.AuditEntries, before.AuditBytes)
	}
	must(`"ok": true`, "check", "--json")
	p.term()

	// Pruning also works while the plane is stopped, and with the audit sink's file as the copy.
	must("begins with entry 6", "audit", "prune", "--before", "6", "--exported", sink)
	must("", "check")
	p.start()
	p.newBox().admit(owner, "later")
	if now := p.status(); now.AuditSinkError != "" || now.AuditEntries != int64(now.AuditHead.Seq)-5 {
		t.Errorf("status: got %+v, want no audit sink and 5 entries removed", now)
	}
}
