//go:build integration

package year

import (
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/text/printable"
)

const (
	day            = 24 * time.Hour
	programVersion = "1.0.0"
)

// world is one year. Only the goroutine of the test uses it.
type world struct {
	model
	t       *testing.T
	seed    int
	hands   int // see deal
	dice    *rand.Rand
	dir     string
	network *network
	server  *server
	build   installenv.Build
	image   image
	devices []*device // also those that are out of service

	story        strings.Builder
	counts       map[string]int // of the events, and of the hints that people have followed
	numbers      map[string]int // see fresh
	warned       []string       // see noteWarning
	sittings     int            // that have not ended
	duringUpload func()         // for the uplink of the next command
	killNext     bool           // see change
	saysNo       bool           // see declines

	outage *outage // hits the commands while it is set
}

func newWorld(t *testing.T, seed int, dir string) *world {
	return &world{t: t, seed: seed, dice: rand.New(rand.NewPCG(uint64(seed), 0)), dir: dir,
		secrets: map[string]string{}, secretMade: map[string]time.Time{},
		network: &network{listeners: map[string]*listener{}},
		counts:  map[string]int{}, numbers: map[string]int{}}
}

func (w *world) close() {
	for _, d := range w.devices {
		d.switchOff()
	}
	if w.server != nil {
		w.stopServer()
	}
	time.Sleep(time.Hour) // a bubble must outlast its goroutines
	if *showStory && !w.t.Failed() {
		w.t.Log(w.story.String())
	}
}

// tellf adds a comment to the story.
func (w *world) tellf(format string, args ...any) {
	fmt.Fprintf(&w.story, "# "+format+"\n", args...)
}

func (w *world) failf(format string, args ...any) {
	w.t.Helper()
	repeat := fmt.Sprintf("-run '^TestYear$' -seeds %d -hands %d", w.seed, w.hands)
	if !strings.HasPrefix(w.t.Name(), "TestYear/") {
		repeat = "-run " + printable.ShellCommand("^"+strings.ReplaceAll(regexp.QuoteMeta(w.t.Name()), "/", "$/^")+"$")
	}
	w.t.Fatalf("%s\nseed %d fails: %s\nto repeat it: go test ./contrib/test/year %s", w.story.String(), w.seed, fmt.Sprintf(format, args...), repeat)
}

func (w *world) check(err error) {
	w.t.Helper()
	if err != nil {
		w.failf("%v", err)
	}
}

func (w *world) oneIn(n int) bool { return w.dice.IntN(n) == 0 }

func pick[T any](w *world, from []T) T { return from[w.dice.IntN(len(from))] }

// fresh returns the prefix with its next number.
func (w *world) fresh(prefix string) string {
	w.numbers[prefix]++
	return fmt.Sprint(prefix, w.numbers[prefix])
}

func (w *world) newDir(prefix string) string {
	dir := filepath.Join(w.dir, w.fresh(prefix+"."))
	w.check(os.Mkdir(dir, 0o700))
	return dir
}

func (w *world) write(dir, name, content string) {
	path := filepath.Join(dir, name)
	w.check(os.MkdirAll(filepath.Dir(path), 0o700))
	w.check(os.WriteFile(path, []byte(content), 0o600))
}

func (w *world) read(dir, name string) string {
	content, err := os.ReadFile(filepath.Join(dir, name))
	w.check(err)
	return string(content)
}

func exists(dir, name string) bool {
	_, err := os.Stat(filepath.Join(dir, name))
	return err == nil
}

// wait lets servers and machines work.
func (w *world) wait(d time.Duration) {
	synctest.Sleep(d)
}

// rest is long enough for a machine to check in twice, and to run its orders.
func (w *world) rest() { w.wait(75 * time.Second) }

// passDays ends after a nightly backup, when the plane has noticed which machines are off.
func (w *world) passDays(days int) {
	w.tellf("%d days pass", days)
	w.rest()
	var on []*device
	for _, d := range w.devices {
		if d.isOn() {
			on = append(on, d)
			d.switchOff()
		}
	}

	w.stopServer()
	w.check(filepath.WalkDir(w.dir, stampFile))
	if days > 62 { // a running plane ends the expired orders, and drops them a month later
		time.Sleep(31 * day)
		days -= 31
		w.startServer()
		w.wait(time.Minute)
		w.stopServer()
	}

	time.Sleep(time.Duration(days) * day)
	w.startServer()
	for _, d := range on {
		d.switchOn(w.network)
	}

	w.wait(3 * time.Minute)
	w.backUp()
}

// stampFile gives a new file the simulated time, so that it ages. The kernel's clock is decades ahead.
func stampFile(path string, entry fs.DirEntry, err error) error {
	if err != nil {
		return err
	}
	info, err := entry.Info()
	if err != nil || info.ModTime().Before(time.Now()) {
		return err
	}
	return os.Chtimes(path, time.Now(), time.Now())
}

// copyTree keeps the modes, and the times of files.
func copyTree(from, to string) error {
	return filepath.Walk(from, func(path string, info fs.FileInfo, err error) error {
		if err != nil {
			return err
		}
		target := to + strings.TrimPrefix(path, from)
		if info.IsDir() {
			return os.MkdirAll(target, info.Mode())
		}
		content, err := os.ReadFile(path)
		return errors.Join(err, os.WriteFile(target, content, info.Mode()), os.Chtimes(target, info.ModTime(), info.ModTime()))
	})
}
