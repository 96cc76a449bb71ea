package localstate

import (
	"context"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

func dirs(t *testing.T) Dirs {
	env := map[string]string{"HOME": t.TempDir(), "XDG_RUNTIME_DIR": ""}
	return Dirs{Getenv: func(k string) string { return env[k] }, UID: os.Getuid()}
}

func login(t *testing.T, d Dirs, url string, ends time.Time) *Plane {
	t.Helper()
	p, err := d.SaveLogin(t.Context(), url, "system", "SHA256:x", wire.LoginAnswer{SessionToken: "fs_abc", Person: "dana", ExpiresAt: wire.Time{Time: ends}})
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestSessionIsPrivateAndExpires(t *testing.T) {
	d := dirs(t)
	if _, err := d.OpenPlane(""); !errors.Is(err, ErrNoPlane) || fault.Of(err).ExitStatus != fault.NeedPerson {
		t.Fatalf("err = %v", err)
	}

	p := login(t, d, "https://a.example", time.Now().Add(time.Hour))
	st, err := os.Stat(p.filePath("session"))
	if err != nil || st.Mode().Perm() != 0o600 {
		t.Fatalf("os.Stat: got %v, error %v; want mode 0600 and no error", st, err)
	}

	p, err = d.OpenPlane("")
	if err != nil || p.URL() != "https://a.example" {
		t.Fatalf(`OpenPlane(""): got %+v, error %v; want https://a.example`, p, err)
	}

	if tok, err := p.Login().SessionToken(); err != nil || tok.Reveal() != "fs_abc" {
		t.Fatalf("SessionToken: got %v, want the stored token", err)
	}

	p = login(t, d, "https://a.example", time.Now().Add(-time.Second))
	if _, err := p.Login().SessionToken(); fault.Of(err).ExitStatus != fault.NeedPerson {
		t.Fatalf("an ended session was used: %v", err)
	}

	login(t, d, "https://a.example", time.Now().Add(time.Hour))
	if err := p.Login().LogOutLocally(t.Context()); err != nil {
		t.Fatal(err)
	}

	if _, err := p.Login().SessionToken(); fault.Of(err).ExitStatus != fault.NeedPerson {
		t.Fatalf("SessionToken: got %v, want exit fault.NeedPerson", err)
	}
	if err := os.Chmod(filepath.Join(p.dir, "plane.json"), 0o644); err != nil {
		t.Fatal(err)
	}
	if _, err := d.OpenPlane(""); err == nil {
		t.Fatal("an open state file was read")
	}
}

func TestStateIsPerPlane(t *testing.T) {
	d := dirs(t)
	a := login(t, d, "https://a.example", time.Now().Add(time.Hour))
	if err := a.Links().Save(t.Context(), Link{MachineID: "m_a", MachineName: "box"}); err != nil {
		t.Fatal(err)
	}

	b := login(t, d, "https://b.example:8443", time.Now().Add(time.Hour))
	if l, err := b.Links().All(); err != nil || len(l) != 0 {
		t.Fatalf("All: got %v, error %v; want nothing and no error", l, err)
	}

	if p, err := d.OpenPlane("HTTPS://A.example:443/"); err == nil {
		if l, _ := p.Links().All(); len(l) != 1 {
			t.Fatalf("All: got %v, want 1 entry", l)
		}
	} else {
		t.Fatal(err)
	}
}

// The plane has moved from a.example to b.example, and the move was not made from this computer.
func TestLoginAtNewURLKeepsLinksAndURLs(t *testing.T) { // R26
	d := dirs(t)
	root := func(content string) string {
		return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: []byte(content)}))
	}

	var p *Plane
	for _, login := range [][2]string{{"a", root("one")}, {"c", root("two")}, {"d", "system"}, {"b", root("one")}} {
		var err error
		if p, err = d.SaveLogin(t.Context(), "https://"+login[0]+".example", login[1], "SHA256:x", wire.LoginAnswer{SessionToken: "fs_abc"}); err != nil {
			t.Fatal(err)
		}
		if login[0] != "b" {
			if err := p.Links().Save(t.Context(), Link{MachineID: "m_" + login[0]}); err != nil {
				t.Fatal(err)
			}
		}
	}

	if l, err := p.Links().All(); err != nil || len(l) != 1 || l[0].MachineID != "m_a" {
		t.Errorf(`All: got %v, error %v; want 1 entry, l[0].Machine = "m_a" and no error`, l, err)
	}
	if u, err := p.URLs(); err != nil || !slices.Equal(u.Known, []string{"https://b.example", "https://a.example"}) {
		t.Errorf(`URLs: got Known %v, error %v; want Known ["https://b.example" "https://a.example"] and no error`, u.Known, err)
	}
}

func TestConcurrentLinkUpdatesLoseNone(t *testing.T) {
	d := dirs(t)
	p := login(t, d, "https://a.example", time.Now().Add(time.Hour))
	var wg sync.WaitGroup
	for i := range 20 {
		wg.Go(func() {
			if err := p.Links().Save(context.Background(), Link{MachineID: fmt.Sprint("m_", i)}); err != nil {
				t.Error(err)
			}
		})
	}

	wg.Wait()
	if l, err := p.Links().All(); err != nil || len(l) != 20 {
		t.Fatalf("All: got %v, error %v; want 20 entries and no error", len(l), err)
	}
}

// A data directory belongs to only one machine. A link to a new machine in the same directory
// therefore replaces the old link.
func TestLinkReplacesLinkToSameDirectory(t *testing.T) {
	p := login(t, dirs(t), "https://a.example", time.Now().Add(time.Hour))
	old := Link{MachineID: "m_old", MachineName: "box", Host: "dana@box", DataDir: "/home/dana/d", SSHArgs: []string{"-p", "22"}}
	account, port, without := old, old, old
	account.MachineID, account.Host = "m_account", "eve@box"
	port.MachineID, port.SSHArgs = "m_port", []string{"-p", "23"}
	without.MachineID, without.DataDir = "m_without", ""
	now := old
	now.MachineID = "m_new"
	for _, l := range []Link{old, account, port, without, now, now} {
		if err := p.Links().Save(t.Context(), l); err != nil {
			t.Fatal(err)
		}
	}

	links, err := p.Links().All()
	var ids []string
	for _, l := range links {
		ids = append(ids, l.MachineID)
	}

	if slices.Sort(ids); err != nil || !slices.Equal(ids, []string{"m_account", "m_new", "m_port", "m_without"}) {
		t.Errorf(`got ids %v, error %v; want ids ["m_account" "m_new" "m_port" "m_without"] and no error`, ids, err)
	}
}

func TestFindLinkMatchesNameIDOrIDPrefix(t *testing.T) {
	links := []Link{{MachineID: "m_aaa", MachineName: "web"}, {MachineID: "m_aab", MachineName: "web-1"}, {MachineID: "m_b", MachineName: "db"}, {MachineID: "m_c", MachineName: "db"}}
	for arg, want := range map[string]string{"m_aaa": "m_aaa", "web": "m_aaa", "web-": "", "m_b": "m_b", "nope": ""} {
		l, found, err := FindLink(links, arg, false)
		if err != nil || l.MachineID != want || found != (want != "") {
			t.Errorf("FindLink for %s: %v, found %v, %v; want machine %q", arg, l, found, err, want)
		}
	}

	for _, arg := range []string{"db", "m_aa"} {
		if _, _, err := FindLink(links, arg, false); fault.Of(err) == nil || fault.Of(err).ExitStatus != fault.Usage {
			t.Errorf("%s: err = %v, want ambiguous", arg, err)
		}
	}

	for arg, want := range map[string]bool{"m_aaa": true, "web-1": true, "web-": false, "m_aa": false} {
		if _, found, err := FindLink(links, arg, true); found != want || err != nil {
			t.Errorf("FindLink for exactly %s: found %v, %v; want %v", arg, found, err, want)
		}
	}
}

func TestDirsRefuseSymlinksAndOpenModes(t *testing.T) {
	d := dirs(t)
	st, err := d.State()
	if err != nil {
		t.Fatal(err)
	}

	if err := os.Chmod(st, 0o755); err != nil {
		t.Fatal(err)
	}
	if _, err := d.State(); err == nil {
		t.Error("an open state directory was used")
	}
	if err := os.Rename(st, st+"2"); err != nil {
		t.Fatal(err)
	}

	if err := os.Symlink(st+"2", st); err != nil {
		t.Fatal(err)
	}
	if _, err := d.State(); err == nil {
		t.Error("a symbolic link was used")
	}
}

func TestNormalURLRefusesOtherURLs(t *testing.T) {
	for in, want := range map[string]string{
		"https://A.b:443/":      "https://a.b",
		"https://10.0.0.1:8443": "https://10.0.0.1:8443",
		"https://[::1]:8443":    "https://[::1]:8443",
	} {
		if got, err := NormalizeURL(in); err != nil || got != want {
			t.Errorf("%s: NormalizeURL: got %s, error %v; want %v and no error", in, got, err, want)
		}
	}

	for _, in := range []string{"", "http://a", "a.b", "https://u:p@a", "https://a/x", "https://a?x=1", "https://"} {
		if _, err := NormalizeURL(in); err == nil {
			t.Errorf("the URL %q was accepted", in)
		}
	}
}
