//go:build integration

package replicas

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"fleet.example/fleet/contrib/bench/swarm"
	"fleet.example/fleet/contrib/test/pgtest"
	"fleet.example/fleet/contrib/test/port"
	"fleet.example/fleet/contrib/test/programs"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/admin"
)

var bin string

func TestMain(m *testing.M) {
	flag.Set("test.parallel", "5") // the tests mostly wait; the command line can still change this
	os.Exit(programs.Main(m, &bin, func(dir string) error {
		return programs.Build(dir, nil, "planed", "fleet", "fleet-host")
	}))
}

// eventTimeout is the longest wait for one event. No event should take that long.
const eventTimeout = 3 * time.Minute

// slow marks a test that waits for time-outs of the plane.
func slow(t *testing.T) {
	t.Parallel()
}

// world is a plane of three replicas with a gate token, and a logged-in owner.
type world struct {
	t        *testing.T
	dir      string
	db       pgtest.Database
	url, pin string // url is that of the balancer
	a, b, c  *replica
	all      []*replica
	owner    *person
	busy     atomic.Int64 // number of answers with status 503
}

// replica is a planed with its own directory and its own proxy to the database.
type replica struct {
	w               *world
	name, dir, addr string
	url, program    string
	flags           []string
	network         *pgtest.Proxy
	log             programs.Output
	process         *os.Process
	ended           chan struct{}
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func (w *world) ok(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) write(path, text string) { w.ok(os.WriteFile(path, []byte(text), 0o600)) }

// read returns the content of a file, or "" if there is none.
func read(path string) string {
	b, _ := os.ReadFile(path)
	return string(b)
}

// newWorld sets up a plane as docs/guides/plane.md describes.
func newWorld(t *testing.T, db pgtest.Database, flags ...string) *world {
	return newWorldOf(t, bin+"/planed", db, flags...)
}

// newWorldOf is like newWorld, but the given planed, such as a released one, creates the plane and its schema and
// runs all replicas. To mix versions, call replica.replace.
func newWorldOf(t *testing.T, planed string, db pgtest.Database, flags ...string) *world {
	addr := must(port.Reserve())
	w := &world{t: t, db: db, dir: must(os.MkdirTemp("", "fr")), url: "https://" + addr} // a short path, for the sockets
	t.Cleanup(func() { os.RemoveAll(w.dir) })

	for _, name := range []string{"a", "b", "c"} {
		r := &replica{
			w:       w,
			name:    name,
			dir:     w.dir + "/" + name,
			addr:    must(port.Reserve()),
			program: planed,
			flags:   flags,
			network: pgtest.NewProxy(t, db.Server.Addr),
		}

		r.url, w.all = "https://"+r.addr, append(w.all, r)
		w.write(r.dir+".dsn", db.DSN(r.network.Addr)+"\n")
		t.Cleanup(func() {
			if r.end(syscall.SIGKILL); t.Failed() {
				t.Logf("the log of %s:\n%s", name, &r.log)
			}
		})
	}

	w.a, w.b, w.c = w.all[0], w.all[1], w.all[2]
	t.Cleanup(must(pgtest.StartBalancer(addr, w.a.addr, w.b.addr, w.c.addr)).Close)

	var plane wire.PlaneInitResult
	w.ok(json.Unmarshal([]byte(w.must(planed, "init", "--data", w.a.dir, "--url", w.url, "--owner", "dana", "--root-key-out", w.dir+"/root.key", "--json")),
		&plane))
	w.pin = plane.CAPin
	w.must(planed, "gate", "new", w.a.dir+"/gate")
	w.migrate(w.a.dir, w.a.dir+".dsn")
	w.a.start()
	for _, r := range w.all[1:] {
		w.ok(os.Mkdir(r.dir, 0o700))
		for _, name := range []string{"/plane.json", "/replica.key", "/gate"} {
			w.write(r.dir+name, read(w.a.dir+name))
		}
		r.start()
	}
	w.owner = w.newPerson("dana", strings.TrimSpace(read(plane.InviteFile)))
	return w
}

// migrate moves a plane to its database, which can miss a deadline on a busy computer.
func (w *world) migrate(dir, dsnFile string) {
	w.t.Helper()
	w.ok(swarm.Retry(w.t.Context(), func() error {
		_, err := w.run(w.a.program, "migrate", "--from", dir, "--postgres-dsn-file", dsnFile)
		return err
	}))
}

func (w *world) sql(statements string) string {
	w.t.Helper()
	out, err := w.db.SQL(statements)
	w.ok(err)
	return out
}

// run returns the standard output of a program, which is given by a path or by its name in bin. An error contains
// its standard error.
func (w *world) run(name string, args ...string) (string, error) {
	program := name
	if !filepath.IsAbs(name) {
		program = filepath.Join(bin, name)
	}

	ctx, cancel := context.WithTimeout(w.t.Context(), eventTimeout)
	defer cancel()

	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Env = []string{"HOME=" + w.dir, "PATH=" + bin + ":" + os.Getenv("PATH"), "XDG_RUNTIME_DIR=" + w.dir, "FLEET_NO_MUX=1"}
	out, err := cmd.Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		err = fmt.Errorf("%s %s: %w: %s%s", name, args[0], err, out, exit.Stderr)
	}

	return string(out), err
}

func (w *world) must(name string, args ...string) string {
	w.t.Helper()
	out, err := w.run(name, args...)
	w.ok(err)
	return out
}

func (w *world) fails(words string, args ...string) {
	w.t.Helper()
	if _, err := w.run("planed", args...); err == nil || !strings.Contains(err.Error(), words) {
		w.t.Errorf("want an error with %q, got %v", words, err)
	}
}

func (w *world) await(event string, happened func() bool) {
	w.t.Helper()
	for deadline := time.Now().Add(eventTimeout); !happened(); time.Sleep(200 * time.Millisecond) {
		if time.Now().After(deadline) || w.t.Failed() {
			w.t.Fatalf("waited for %s", event)
		}
	}
}

func (r *replica) args() []string {
	return append([]string{"serve", "--data", r.dir, "--postgres-dsn-file", r.dir + ".dsn", "--replica-name", r.name, "--listen", r.addr,
		"--gate-token-file", r.dir + "/gate", "--audit-sink", r.dir + ".audit", "--keep-connections", "0", "--test-floor", "200ms"}, r.flags...)
}

func (r *replica) launch() {
	cmd, ended := exec.Command(r.program, r.args()...), make(chan struct{})
	cmd.Stderr = &r.log
	r.w.ok(cmd.Start())
	r.process, r.ended = cmd.Process, ended
	go func() { // r.end waits for this goroutine
		cmd.Wait()
		close(ended)
	}()
}

func (r *replica) start() {
	r.w.t.Helper()
	r.launch()
	r.answers(200)
}

// replace stops the replica and starts it again with another planed.
func (r *replica) replace(planed string) {
	r.w.t.Helper()
	r.end(syscall.SIGTERM)
	r.program = planed
	r.start()
}

// answers waits until /healthz has the given status.
func (r *replica) answers(status int) {
	r.w.t.Helper()
	r.w.await(fmt.Sprint(r.name, " to answer ", status), func() bool {
		select {
		case <-r.ended:
			r.w.t.Fatalf("%s has ended", r.name)
		default:
		}
		return r.w.once(r.url, request{path: "GET " + wire.PathHealthz}).status == status
	})
}

func (r *replica) end(sig syscall.Signal) {
	if r.process != nil {
		r.process.Signal(sig)
		<-r.ended
	}
}

// shows waits until planed status prints all the given texts.
func (r *replica) shows(texts ...string) {
	r.w.t.Helper()
	for _, text := range texts {
		r.w.await(fmt.Sprintf("the status of %s to show %q", r.name, text), func() bool {
			out, _ := r.w.run("planed", "status", "--data", r.dir)
			return strings.Contains(out, text)
		})
	}
}

func (r *replica) status() (s admin.Status) {
	r.w.ok(json.Unmarshal([]byte(r.w.must("planed", "status", "--data", r.dir, "--json")), &s))
	return s
}

// agree waits until a file has this content on all replicas.
func (w *world) agree(name, content string) {
	w.t.Helper()
	for _, r := range w.all {
		w.await(r.name+" to have the right "+name, func() bool { return read(r.dir+"/"+name) == content })
	}
}
