//go:build integration

package cli_test

import (
	"bytes"
	"errors"
	"os"
	"strings"
	"testing"

	"fleet.example/fleet/core/fault"
)

func TestAuditLogOfDamagedStoreIsSavedAndReplayed(t *testing.T) {
	t.Parallel()
	p := newPlane(t)
	run := func(want int, words string, args ...string) {
		t.Helper()
		if out, errOut, exit := planed(t, append(args, "--data", p.dir)...); exit != want || !strings.Contains(out+errOut, words) {
			t.Fatalf("planed %v: exit %d: %s%s", args, exit, out, errOut)
		}
	}

	dir := t.TempDir()
	backup, short, log, db := dir+"/backup", dir+"/short", dir+"/log", p.dir+"/plane.db"
	run(0, "", "backup", backup)
	p.newBox().admit(p.owner(), "late")
	p.term()
	whole, err := os.ReadFile(db)
	err = errors.Join(err, os.WriteFile(short, whole[:3*os.Getpagesize()], 0o600))
	for at := 0; at < len(whole); at += os.Getpagesize() {
		if whole[at+8] == 0x10 { // this bbolt page holds a list of free pages, so damage its type
			whole[at+8] = 0
		}
	}

	if err := errors.Join(err, os.WriteFile(db, whole, 0o600)); err != nil {
		t.Fatal(err)
	}

	run(1, "is damaged: the list of free pages is wrong\nhint: ", "serve", "--listen", "127.0.0.1:0")
	run(1, "up to the end of the log:\n        planed audit export --data "+p.dir, "check")
	run(1, "fleet.plane-check/v1", "check", "--json")
	run(0, "wrote the audit entries 1 to", "audit", "export", log)
	run(fault.Refused, short+" is damaged: it contains only", "restore", short, "--replay-audit", log)
	if now, _ := os.ReadFile(db); !bytes.Equal(now, whole) {
		t.Error("the damaged store was changed")
	}

	run(0, "admitted after the backup", "restore", backup, "--replay-audit", log)
	run(0, "consistent", "check")
}
