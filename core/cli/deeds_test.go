package cli_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/core/cli/clitest"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/operator"
)

// seal sets the hash of an entry.
func seal(e wire.AuditEntry) wire.AuditEntry {
	e.Hash, _ = e.Sum()
	return e
}

func TestAuditVerifyFindsEveryChange(t *testing.T) {
	for name, tt := range map[string]struct {
		change func(*fakePlane)
		words  string // part of the expected error; "": the chain is valid
	}{
		"nothing":   {func(*fakePlane) {}, ""},
		"grown":     {func(p *fakePlane) { p.audit = clitest.AuditChain(5) }, ""},
		"altered":   {func(p *fakePlane) { p.audit[1].Actor = "person:eve" }, "entry 2 was changed"},
		"detail":    {func(p *fakePlane) { p.audit[1].Detail["to"] = "x" }, "entry 2 was changed"},
		"removed":   {func(p *fakePlane) { p.audit = slices.Delete(p.audit, 1, 2) }, "found entry 3 instead of entry 2"},
		"swapped":   {func(p *fakePlane) { p.audit[1], p.audit[2] = p.audit[2], p.audit[1] }, "found entry 3 instead of entry 2"},
		"beheaded":  {func(p *fakePlane) { p.audit = p.audit[1:] }, "no entry records that earlier ones were removed"},
		"shortened": {func(p *fakePlane) { p.audit = p.audit[:2] }, "it ends at entry 2, but the previous verification reached entry 3"},
		"emptied":   {func(p *fakePlane) { p.audit = nil }, "it ends at entry 0, but the previous verification reached entry 3"},
		"forged anew": {func(p *fakePlane) {
			prev := p.audit[0].Prev
			for i := range p.audit {
				p.audit[i].Actor, p.audit[i].Prev = "person:eve", prev
				p.audit[i] = seal(p.audit[i])
				prev = p.audit[i].Hash
			}
		}, "entry 3 has changed since the previous verification"},
		"another head": {func(p *fakePlane) { p.head = &wire.AuditHead{Seq: 4, Hash: strings.Repeat("ab", 32)} }, "the plane says that the last entry is 4, but the last entry that it sent is 3"},
		"no prev":      {func(p *fakePlane) { p.audit[2].Prev = "zz" }, "entry 3 does not contain the hash of the entry before it"},
	} {
		t.Run(name, func(t *testing.T) {
			p := newFake(t)
			if _, errOut, exit := p.run("audit", "verify"); exit != 0 {
				t.Fatal(errOut)
			}
			before := p.kept().AuditHead()
			p.mu.Lock()
			tt.change(p)
			p.mu.Unlock()
			_, errOut, exit := p.run("audit", "verify")
			if tt.words == "" {
				if exit != 0 || p.kept().AuditHead().Seq != uint64(len(p.audit)) {
					t.Errorf("exit %d, %+v: %s", exit, p.kept().AuditHead(), errOut)
				}
				return
			}
			if exit != fault.Failure || !strings.Contains(errOut, tt.words) {
				t.Errorf("exit %d: %s", exit, errOut)
			}
			if p.kept().AuditHead() != before {
				t.Error("the head of a chain that does not hold was remembered")
			}
		})
	}
}

func TestAuditVerifyResetAcceptsRestoredChain(t *testing.T) {
	p := newFake(t)
	p.run("audit", "verify")
	p.audit = p.audit[:2]
	if _, _, exit := p.run("audit", "verify"); exit != fault.Failure {
		t.Fatal(exit)
	}
	if _, errOut, exit := p.run("audit", "verify", "--reset"); exit != 0 || p.kept().AuditHead().Seq != 2 {
		t.Fatal(exit, errOut)
	}
}

func TestDeleteRemovesLink(t *testing.T) {
	p := newFake(t)
	for _, id := range []string{idWeb, idGone} {
		if err := p.kept().SaveLink(t.Context(), operator.Link{Machine: id, Name: "x" + id[:3], Host: "h"}); err != nil {
			t.Fatal(err)
		}
	}
	if _, errOut, exit := p.run("delete", idWeb); exit != 0 {
		t.Fatal(errOut)
	}
	// Somebody else deleted this machine. Its link is removed too.
	if _, errOut, exit := p.run("delete", idGone); exit != fault.NotFound || !strings.Contains(errOut, "was deleted at") {
		t.Fatal(exit, errOut)
	}
	if links, err := p.kept().Links(); err != nil || len(links) != 0 {
		t.Error(links, err)
	}
}

func TestDeleteManyPrintsResultsAndSummary(t *testing.T) {
	p := newFake(t)
	if _, _, exit := p.run("delete", "--all"); exit != fault.Usage || len(p.asked) != 0 {
		t.Fatal(exit, p.asked)
	}
	p.refuse[wire.PathMachines+"/"+idNew] = 403
	out, _, exit := p.run("delete", "--all", "--yes", "--jsonl")
	if exit != fault.Partial {
		t.Errorf("exit %d", exit)
	}
	lines := strings.Split(strings.TrimSpace(out), "\n")
	ok, failed := 0, 0
	for _, l := range lines[:len(lines)-1] {
		var r wire.Result
		if err := json.Unmarshal([]byte(l), &r); err != nil {
			t.Fatal(err)
		}
		if r.OK {
			ok++
		} else if failed++; r.Machine != idNew || r.Exit != fault.Refused || r.Error.Code != wire.CodeForbidden {
			t.Errorf("%+v", r)
		}
	}
	var sum wire.Summary
	if err := json.Unmarshal([]byte(lines[len(lines)-1]), &sum); err != nil || sum != (wire.Summary{Schema: wire.SchemaSummary, OK: 2, Failed: 1}) || ok != 2 || failed != 1 {
		t.Errorf("%+v, %d, %d, %v", sum, ok, failed, err)
	}
	if len(p.machines) != 1 {
		t.Error(p.machines)
	}
}

func TestDeleteWithUnknownNameDeletesNothing(t *testing.T) {
	p := newFake(t)
	if _, _, exit := p.run("delete", "web-1", "nope"); exit != fault.NotFound || len(p.asked) != 0 {
		t.Error(exit, p.asked)
	}
	// A machine that is named twice is deleted once.
	if _, errOut, exit := p.run("delete", "web-1", idWeb); exit != 0 || len(p.asked) != 1 {
		t.Error(exit, p.asked, errOut)
	}
}

func TestRenameChangesLink(t *testing.T) {
	p := newFake(t)
	p.kept().SaveLink(t.Context(), operator.Link{Machine: idWeb, Name: "web-1", Host: "h"})
	if _, errOut, exit := p.run("rename", "web-1", "web-9"); exit != 0 {
		t.Fatal(errOut)
	}
	if links, _ := p.kept().Links(); len(links) != 1 || links[0].Name != "web-9" {
		t.Error(links)
	}
}

// R1
func TestSecretIsWrittenToNewPrivateFile(t *testing.T) {
	for _, args := range [][]string{
		{"token", "add", "ci", "--scope", "read", "--expires", "90d", "--json"},
		{"person", "add", "erin"},
	} {
		p := newFake(t)
		file := filepath.Join(p.home, "secret")
		out, errOut, exit := p.run(append(args, "--out", file)...)
		if exit != 0 || strings.Contains(out+errOut, "thesecret") {
			t.Fatal(exit, out, errOut)
		}
		st, err := os.Stat(file)
		if err != nil || st.Mode().Perm() != 0o600 {
			t.Fatal(st, err)
		}
		if b, _ := os.ReadFile(file); !strings.HasSuffix(string(b), "_thesecret\n") {
			t.Errorf("%q", b)
		}
		if _, _, exit := p.run(append(args, "--out", file)...); exit != fault.Usage || len(p.asked) != 1 {
			t.Errorf("exit %d, asked %v: a file that is there is not replaced, and no secret made for it", exit, p.asked)
		}
		// If fleet cannot write the file, it must delete the token that it has just created.
		_, _, exit = p.run(append(args, "--out", filepath.Join(p.home, strings.Repeat("x", 300)))...)
		if exit == 0 || args[0] == "token" && p.asked[len(p.asked)-1] != "token rm ci" {
			t.Errorf("exit %d, asked %v", exit, p.asked)
		}
	}
}

func TestLogoutWithoutPlaneRemovesSession(t *testing.T) {
	p := newFake(t)
	p.Server.Close()
	if _, errOut, exit := p.run("logout"); exit != fault.Unreachable || !strings.Contains(errOut, "logged out on this computer") {
		t.Error(exit, errOut)
	}
	if _, _, exit := p.run("whoami"); exit != fault.NeedPerson {
		t.Error(exit)
	}
	if _, _, exit := p.run("logout"); exit != fault.Unreachable {
		t.Error("the session is still valid at the plane, but the exit code is", exit)
	}
}

func TestLogoutFailsUntilPlaneHasEndedSession(t *testing.T) {
	p := newFake(t)
	p.refuse[wire.PathLogout] = 500
	if _, errOut, exit := p.run("logout"); exit == 0 || !strings.Contains(errOut, "not at the plane") {
		t.Error(exit, errOut)
	}
	delete(p.refuse, wire.PathLogout)
	p.logsOutOnce()
}

func TestLogoutEndsSessionThatOthersCanRead(t *testing.T) {
	p := newFake(t)
	files, _ := filepath.Glob(filepath.Join(p.home, ".local/state/fleet/planes/*/session"))
	if len(files) != 1 || os.Chmod(files[0], 0o644) != nil {
		t.Fatal(files)
	}
	p.logsOutOnce()
}

func TestLogoutEndsEarlierSession(t *testing.T) {
	p := newFake(t)
	later := wire.LoginAnswer{Token: "fs_later", Person: "dana", ExpiresAt: wire.Time{Time: time.Now().Add(time.Hour)}}
	if _, err := p.dirs().SaveLogin(t.Context(), p.URL, p.kept().RootsPEM(), "SHA256:abc", later); err != nil {
		t.Fatal(err)
	}
	p.logsOutOnce()
}

// logsOutOnce checks that fleet logout ends the session that the plane knows, and then forgets it.
func (p *fakePlane) logsOutOnce() {
	p.t.Helper()
	for range 2 {
		if _, errOut, exit := p.run("logout"); exit != 0 || len(p.asked) != 1 {
			p.t.Error(exit, errOut, p.asked)
		}
	}
}

func TestExportedLinksCanBeImported(t *testing.T) {
	a := newFake(t)
	link := operator.Link{Machine: idWeb, Name: "web-1", Host: "dana@web", SSHArgs: []string{"-p", "2222"}, Last: "ok", At: "2026-01-02T03:04:05Z"}
	if err := a.kept().SaveLink(t.Context(), link); err != nil {
		t.Fatal(err)
	}
	doc, _, exit := a.run("host", "export")
	if exit != 0 {
		t.Fatal(exit)
	}
	b := newFake(t)
	if _, errOut, exit := b.runWith(doc, "host", "import", "-"); exit != fault.Usage || !strings.Contains(errOut, a.URL) {
		t.Error("links of another plane were taken: ", exit, errOut)
	}
	doc = strings.ReplaceAll(doc, a.URL, b.URL)
	if _, errOut, exit := b.runWith(doc, "host", "import"); exit != 0 || !strings.Contains(errOut, "1 links imported") {
		t.Fatal(exit, errOut)
	}
	link.Last, link.At = "", ""
	if links, _ := b.kept().Links(); len(links) != 1 || links[0].Host != link.Host || links[0].Last != "" {
		t.Error(links)
	}
	if _, errOut, _ := b.runWith(doc, "host", "import"); !strings.Contains(errOut, "0 links imported, 1 existed already") {
		t.Error(errOut)
	}
	for _, bad := range []string{"", "{}", doc + doc, strings.ReplaceAll(doc, "dana@web", "-oProxyCommand=x"), strings.ReplaceAll(doc, idWeb, "m_x")} {
		if _, _, exit := b.runWith(bad, "host", "import"); exit != fault.Usage {
			t.Errorf("%.60q: exit %d", bad, exit)
		}
	}
	if _, errOut, exit := b.run("host", "unlink", "web"); exit != fault.NotFound {
		t.Error("a prefix unlinked: ", exit, errOut)
	}
	if _, errOut, exit := b.run("host", "unlink", "web-1"); exit != 0 {
		t.Error(exit, errOut)
	}
}

// A write of links.json allocates memory for every link, so the allocations show how often the file is written.
func TestImportWritesLinksOnce(t *testing.T) {
	const n = 500
	f := newFake(t)
	var links []operator.Link
	for i := range n {
		links = append(links, operator.Link{Machine: wire.NewMachineID(), Host: fmt.Sprint("web", i), DataDir: "/d"})
	}
	text, _ := json.Marshal(map[string]any{"schema": wire.SchemaLinks, "plane": f.URL, "links": links})
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	_, errOut, _ := f.runWith(string(text), "host", "import")
	runtime.ReadMemStats(&after)
	if links, _ := f.kept().Links(); len(links) != n || after.Mallocs-before.Mallocs > 200*n {
		t.Errorf("%d links, %d allocations: %s", len(links), after.Mallocs-before.Mallocs, errOut)
	}
}

func TestImportOfOldExportKeepsWorkingLink(t *testing.T) {
	p := newFake(t)
	link := operator.Link{Machine: idGone, Name: "web-1", Host: "web", DataDir: "/data"}
	if err := p.kept().SaveLink(t.Context(), link); err != nil {
		t.Fatal(err)
	}
	export, _, _ := p.run("host", "export")
	file := filepath.Join(t.TempDir(), "links.json")
	link.Machine = idWeb
	if err := errors.Join(os.WriteFile(file, []byte(export), 0o600), p.kept().SaveLink(t.Context(), link)); err != nil {
		t.Fatal(err)
	}
	_, errOut, exit := p.run("host", "import", file)
	if links, _ := p.kept().Links(); exit != 0 || len(links) != 1 || links[0].Machine != idWeb || !strings.Contains(errOut, "is not imported") {
		t.Error(exit, errOut, links)
	}
}

func TestHintsCanBePasted(t *testing.T) {
	p := newFake(t)
	if _, errOut, _ := p.run("--plane", "https://[::1]:8443", "whoami"); !strings.Contains(errOut, "fleet login 'https://[::1]:8443'") {
		t.Error(errOut)
	}
	p.home = filepath.Join(t.TempDir(), "$x")
	state := filepath.Join(p.home, ".local/state/fleet")
	if err := errors.Join(os.MkdirAll(state, 0o700), os.Chmod(state, 0o755)); err != nil {
		t.Fatal(err)
	}
	if _, errOut, _ := p.run("whoami"); !strings.Contains(errOut, "chmod 700 '"+state+"'") {
		t.Error(errOut)
	}
}
