//go:build integration

package e2e

import (
	"archive/tar"
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"filippo.io/age"
	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/contrib/test/fakeplane"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
)

// runs hands out an order with a shell command, and checks its last report. It returns the output of an order that is done.
func (c change) runs(id, command string, adjust func(*wire.Order), want string) string {
	c.t.Helper()
	c.plane.send(c.signed(c.plane, c.orderAudienceKey(), c.key, id, command, adjust))
	c.ends(id, want)
	if !strings.HasPrefix(want, "done") {
		return ""
	}
	return c.must("", "output", id)
}

func (c change) ends(id, want string) {
	c.t.Helper()
	var last string
	c.waitFor("the end of "+id, func() bool {
		c.plane.Lock()
		defer c.plane.Unlock()
		i := slices.IndexFunc(c.plane.reports, func(r string) bool { return strings.HasPrefix(r, id+" ") && r != id+" running" })
		if i >= 0 {
			last = c.plane.reports[i]
		}
		return i >= 0
	})

	if last != id+" "+want {
		c.t.Fatalf("the report is %q, want %q", last, want)
	}
}

// has checks the versions that came with the last result.
func (c change) has(want string) {
	c.t.Helper()
	c.plane.Lock()
	defer c.plane.Unlock()
	if got := fmt.Sprint(c.plane.releases); got != want {
		c.t.Errorf("the machine reports %s, want %s", got, want)
	}
}

func till(number int64) func(*wire.Order) {
	return func(o *wire.Order) {
		o.Release = &wire.ReleaseMark{Name: "till", Version: fmt.Sprint("v", number), Number: number}
	}
}

func TestMachineMovesOnlyToLaterVersions(t *testing.T) { // R51
	t.Parallel()
	c := newChange(t)
	c.runs("bad", "exit 3", till(3), "done 3")
	c.has("[]")
	if out := c.runs("good", "echo $FLEET_RELEASE $FLEET_VERSION", till(2), "done 0"); out != "till v2\n" {
		t.Errorf("the output is %q", out)
	}

	c.has("[till=v2]")
	c.kill()
	c.start()
	c.runs("older", "true", till(1), "refused release_older")
	c.runs("ahead", "true", till(time.Now().Add(2*wire.MaxOrderClockAhead).UnixMilli()), "refused release_ahead")
	if out := c.runs("again", "exit 1", till(2), "done 0"); !strings.Contains(out, "already has till=v2") {
		t.Errorf("the output is %q", out)
	}

	c.has("[till=v2]")
	c.runs("remove", "true", func(o *wire.Order) { o.Release = &wire.ReleaseMark{Name: "till", Number: 5} }, "done 0")
	c.has("[]")
	c.runs("late", "true", till(4), "refused release_older")
}

func TestVersionIsRecordedAfterCrash(t *testing.T) { // R51
	t.Parallel()
	c := newChange(t)
	c.send("touch began; until test -e restarted; do sleep 0.1; done", "true", "true", till(2))
	c.awaitFile("began")
	c.kill()
	os.WriteFile(c.work+"/restarted", nil, 0o600)
	c.start()
	c.ends("change", "done 0")
	c.has("[till=v2]")
}

func TestVerificationStaysAsCheck(t *testing.T) { // R51
	t.Parallel()
	c := newChange(t)
	c.send("touch up", `echo "$1 $FLEET_VERSION $PIN"; test -e up`, "true", func(o *wire.Order) {
		till(2)(o)
		o.Env = map[string]wire.Exact{"PIN": "1234"}
	})

	c.ends("change", "done 0")
	probe := func() string {
		c.agentd("", "probe") // its exit code depends on this computer
		out, _, _ := c.agentd("", "health")
		return out
	}

	c.waitFor("the first check", func() bool { return strings.Contains(probe(), "v2 v2 1234") })
	os.Remove(c.work + "/up")
	c.waitFor("the warning", func() bool {
		probe()
		unhealthy := func(s fakeplane.Seen) bool { return len(s.Body.Releases) == 1 && s.Body.Releases[0].Unhealthy }
		return slices.ContainsFunc(c.plane.Seen(), unhealthy)
	})

	c.runs("unchecked", "true", till(3), "done 0")
	c.waitFor("the end of the check", func() bool { return !strings.Contains(probe(), "release/till") })
	if left, _ := filepath.Glob(filepath.Join(c.data, agentpath.ReleaseChecksDir, "*")); len(left) > 0 {
		t.Errorf("the variables stay in %q", left)
	}
}

// each returns a change that gives an order the entry "kiosk". A path is NAME, NAME/ or NAME>TARGET, and a file has its name as content.
func (c change) each(guarded bool, paths ...string) func(*wire.Order) {
	c.t.Helper()
	//lint:ignore SA1019 released programs accept only X25519 keys
	recipient, err := age.ParseX25519Recipient(c.orderAudienceKey().EncryptionKey)
	if err != nil {
		c.t.Fatal(err)
	}

	var sealed bytes.Buffer
	w, _ := age.Encrypt(&sealed, recipient)
	archive := tar.NewWriter(w)
	for _, path := range paths {
		name, target, isLink := strings.Cut(path, ">")
		switch {
		case isLink:
			archive.WriteHeader(&tar.Header{Typeflag: tar.TypeSymlink, Name: name, Linkname: target})
		case strings.HasSuffix(name, "/"):
			archive.WriteHeader(&tar.Header{Typeflag: tar.TypeDir, Name: strings.TrimSuffix(name, "/"), Mode: 0o700})
		default:
			archive.WriteHeader(&tar.Header{Name: name, Mode: 0o600, Size: int64(len(name))})
			archive.Write([]byte(name))
		}
	}

	archive.Close()
	w.Close()
	return func(o *wire.Order) {
		o.Each = &wire.PerMachineFile{Name: "kiosk", Digest: "digest", SealedArchive: sealed.Bytes()}
		o.GuardFiles = guarded
	}
}

func TestMachineGetsItsEntry(t *testing.T) { // R51
	t.Parallel()
	c := newChange(t)
	if out := c.runs("dir", `cat "$FLEET_EACH/key" kiosk/key`, c.each(false, "kiosk/", "kiosk/key"), "done 0"); out != "kiosk/keykiosk/key" {
		t.Errorf("the output is %q", out)
	}

	c.waitFor("the removal of the entry", func() bool {
		files, _ := filepath.Glob(c.data + "/sessions/*/files")
		plans, _ := filepath.Glob(c.data + "/sessions/*/carry")
		return len(files)+len(plans) == 0
	})

	c.runs("more", "true", c.each(false, "kiosk", "other"), "done 125")
	c.runs("foreign", "true", func(o *wire.Order) {
		o.Each = &wire.PerMachineFile{Name: "kiosk", Digest: "digest", SealedArchive: []byte("for another machine")}
	}, "refused each_unreadable")
}

func TestGuardedFilesCannotChangeHowScriptRuns(t *testing.T) { // R37
	t.Parallel()
	c := newChange(t)
	c.runs("link", "true", c.each(true, "kiosk/", "kiosk/log>../../script"), "done 125")
	c.runs("module", "true", c.each(true, "kiosk/", "kiosk/__init__.py"), "done 125")
	c.runs("unguarded", "true", c.each(false, "kiosk/", "kiosk/log>../../script"), "done 0")

	out := c.runs("path", "echo $PATH ${BASH_ENV-unset}", func(o *wire.Order) {
		c.each(true, "kiosk/", "kiosk/key", "kiosk/link>key")(o)
		o.Env = map[string]wire.Exact{"PATH": ".:/usr/bin::bin:/bin", "BASH_ENV": "kiosk/key"}
	}, "done 0")
	if out != "/usr/bin:/bin unset\n" {
		t.Errorf("the output is %q", out)
	}
}

func TestLimitedKeyPublishesReleaseWithFiles(t *testing.T) { // R37, R51
	t.Parallel()
	c := newChange(t)
	c.key = newSigner(t)
	const script = `cat "$FLEET_EACH"`
	file := filepath.Join(c.work, "deploy.sh")
	os.WriteFile(file, []byte(script), 0o600)

	allow := func(flags ...string) {
		c.must(string(ssh.MarshalAuthorizedKey(c.key.PublicKey())), append([]string{"signers", "add", "--allow-script", file}, flags...)...)
	}

	deploy := func(number int64, paths ...string) func(*wire.Order) {
		return func(o *wire.Order) {
			till(number)(o)
			c.each(false, paths...)(o)
			o.Argv, o.Script = []wire.Exact{"deploy.sh"}, []byte(script)
		}
	}

	allow("--allow-release", "till")
	c.runs("early", "", deploy(1, "kiosk"), "refused not_allowed")
	allow("--allow-release", "till", "--allow-files")
	c.runs("link", "", deploy(2, "kiosk>"+file), "done 125")
	if out := c.runs("build", "", deploy(3, "kiosk"), "done 0"); out != "kiosk" {
		t.Errorf("the output is %q", out)
	}
	c.has("[till=v3]")
}
