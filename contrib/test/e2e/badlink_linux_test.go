//go:build integration

package e2e

import (
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/badlink"
	"fleet.example/fleet/contrib/test/lab"
	"fleet.example/fleet/contrib/test/released"
)

// depotBehindLink starts the built-in depot, and chooses it with the address of a link.
func (w *world) depotBehindLink() *badlink.Link {
	use, _ := w.startDepot()
	link := badlink.Start(w.t, w.lab.PlaneAddr(), w.lab.PlaneAddr()+":8444")
	use[2] = "https://" + link.Addr
	w.must("fleet", use...)
	return link
}

// awaitState waits until fleet order ls shows a text.
func (w *world) awaitState(batch, pattern string) {
	w.t.Helper()
	w.poll(pattern, func() error {
		if out := w.must("fleet", "order", "ls", "--batch", batch); !regexp.MustCompile(pattern).MatchString(out) {
			return errors.New(out)
		}
		return nil
	})
}

func TestFilesCrossBrokenLink(t *testing.T) { // R39
	t.Parallel()
	w := newWorld(t)
	p := outages{w, w.host(lab.HostSpec{})}
	w.install(p.h, "dana", "kiosk")
	link := w.depotBehindLink()
	const size = 5_000_000
	firmware := make([]byte, size)
	rand.Read(firmware)
	file := w.saveScript("firmware", string(firmware))

	link.Set(badlink.Faults{OutageAfter: size * 3 / 2}) // the upload, and half of the download
	w.must("fleet", "run", "kiosk", "--id", "update", "--detach", "--file", file, "--fetch", "firmware", "--", "true")
	w.awaitState("update", `running \(download 4\d% of 5.0 MB, stuck: depot_unreachable\)`)
	if err := p.h.PowerCut(t.Context()); err != nil {
		t.Fatal(err)
	}
	link.Set(badlink.Faults{ResetAfter: 1_000_000, BitsPerSecond: 40e6})
	if err := p.h.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	w.must("fleet", "order", "wait", "update", "--timeout", longTimeout)
	if _, down := link.Bytes(); down > size*2/3 {
		t.Errorf("the second half of the download has taken %d bytes", down)
	}
	w.must("fleet", "order", "output", "update", "--to", w.dir+"/fetched")
	w.wantFile("fetched/kiosk/firmware", string(firmware))

	link.Set(badlink.Faults{})
	w.must("fleet", "run", "kiosk", "--id", "logs", "--fetch", "log", "--", "sh", "-c", "yes a line | head -c 3000000 >log")
	w.must("fleet", "order", "output", "logs", "--to", w.dir+"/logs")
	if up, _ := link.Bytes(); up > 500_000 {
		t.Errorf("a log of 3 MB has taken %d bytes", up)
	}

	link.Set(badlink.Faults{OutageAfter: size * 3 / 2})
	w.must("fleet", "run", "kiosk", "--id", "unwanted", "--detach", "--file", file, "--", "true")
	w.awaitState("unwanted", `running \(download`)
	w.must("fleet", "order", "cancel", "--running", "unwanted")
	w.awaitState("unwanted", `done \(stopped\)`)
	w.nothing(p.h, "dana", "find ~/.local/share/fleet-agent/*/sessions -name 'files*'")

	link.Set(badlink.Faults{})
	w.must("fleet", "run", "kiosk", "--id", "long", "--detach", "--fetch", "log", "--", "sh", "-c", "touch began; sleep 600")
	w.poll("the command", func() error {
		_, err := p.h.Exec(t.Context(), "root", "test", "-e", "/home/dana/began")
		return err
	})
	w.must("fleet", "order", "cancel", "--running", "long")
	w.fails(3, "could not pack any files", "order", "output", "long", "--to", w.dir+"/long")
}

// Unless the computer is very busy, the machine fetches these files over several connections.
func TestLargeFilesSurviveResetsAndRestart(t *testing.T) { // R39
	t.Parallel()
	w, h := newWorldWithSharedHost(t)
	w.install(h, "dana", "kiosk")
	link := w.depotBehindLink()
	const size = 30_000_000
	firmware := make([]byte, size)
	rand.Read(firmware)

	w.must("fleet", "drain", "kiosk")
	w.must("fleet", "run", "kiosk", "--id", "update", "--detach", "--file", w.saveScript("firmware", string(firmware)), "--", "sha256sum", "firmware")
	link.Set(badlink.Faults{OutageAfter: size / 3})
	w.must("fleet", "undrain", "kiosk")
	w.awaitState("update", `stuck: depot_unreachable`)

	w.must("fleet", "restart", "kiosk")
	link.Set(badlink.Faults{ResetAfter: 3_000_000})
	w.must("fleet", "order", "wait", "update", "--timeout", longTimeout)
	if _, down := link.Bytes(); down > size*5/6 {
		t.Errorf("the last two thirds of the download took %d bytes", down)
	}
	if got, want := w.must("fleet", "order", "output", "update"), fmt.Sprintf("%x", sha256.Sum256(firmware)); !strings.Contains(got, want) {
		t.Errorf("got %q, want the hash %s", got, want)
	}
}

// The plane and the depot are released ones throughout.
func TestTransfersBesideReleasedPrograms(t *testing.T) { // R42
	t.Parallel()
	lab.Need(t)
	before := newWorldOf(t, released.Latest.Need(t).Bin)
	before.env = append(before.env, "FLEET_UPDATES=never")
	before.install(before.host(lab.HostSpec{}), "dana", "box")
	now := before.withPrograms(bin)
	before.must("fleet", "wait", "box", "--for", "ready", "--timeout", longTimeout)

	use, _ := before.startDepot()
	before.must("fleet", use...)
	noise := make([]byte, 50_000)
	rand.Read(noise)
	content := strings.Repeat("a line\n", 50_000) + string(noise) // shrinks, but stays a large object
	file := before.saveScript("data", content)
	roundTrip := func(w *world, id string) {
		w.must("fleet", "run", "box", "--id", id, "--file", file, "--fetch", "data", "--", "true")
		w.must("fleet", "order", "output", id, "--to", w.dir+"/"+id)
		w.wantFile(id+"/box/data", content)
	}

	roundTrip(now, "released-agent")
	now.must("fleet", "update", "box")
	now.must("fleet", "wait", "box", "--for", "ready", "--timeout", longTimeout)
	roundTrip(now, "new-agent")
	roundTrip(before, "released-fleet")
}
