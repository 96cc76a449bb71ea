//go:build integration

//go:debug tlsmlkem=0

package rotations

import (
	"context"
	"crypto/ed25519"
	"encoding/json"
	"encoding/pem"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/contrib/test/pgtest"
	"fleet.example/fleet/contrib/test/programs"
	"fleet.example/fleet/core/cli"
	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/rmtree"
)

var seeds = flag.String("seeds", "", "run the seeds `FROM-TO`")

const stepsPerSeed = 10

// regressionSeeds reach rare cases. Changing the steps changes what they test.
var regressionSeeds = []int{29, 258, 1595, 1697}

// rollbackSeeds run with rollBack in place of restore.
var rollbackSeeds = []int{1, 2, 3}

func TestRotationsKeepMachinesAndRetireSecrets(t *testing.T) { // R20, R26, R27, R28
	programs.IgnoreInstalled()
	defer debug.SetGCPercent(debug.SetGCPercent(800))

	t.Run("file", func(t *testing.T) { runSeeds(t, append([]int{1, 2, 3, 4}, regressionSeeds...), false, false) })
	t.Run("rollback-file", func(t *testing.T) { runSeeds(t, rollbackSeeds, false, true) })
	t.Run("postgres", func(t *testing.T) {
		pgtest.NewDatabase(t) // the shared server must start outside a bubble
		runSeeds(t, []int{1}, true, false)
	})

	t.Run("rollback-postgres", func(t *testing.T) {
		pgtest.NewDatabase(t)
		runSeeds(t, rollbackSeeds[:1], true, true)
	})
}

func runSeeds(t *testing.T, chosen []int, postgres, rollsBack bool) {
	if *seeds != "" {
		var first, last int
		if _, err := fmt.Sscanf(*seeds, "%d-%d", &first, &last); err != nil {
			t.Fatalf("-seeds: %v", err)
		}
		chosen = nil
		for seed := first; seed <= last; seed++ {
			chosen = append(chosen, seed)
		}
	}

	for _, seed := range chosen {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			inWorld(t, seed, func(w *world) {
				w.postgres, w.rollsBack = postgres, rollsBack
				w.play()
			})
		})
	}
}

func inWorld(t *testing.T, seed int, play func(*world)) {
	dir, err := os.MkdirTemp("/dev/shm", "fleet-rotations-") // fsync is free there
	if err != nil {
		dir = t.TempDir()
	}
	defer rmtree.Remove(dir)

	realNow := time.Now()
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(realNow))
		w := &world{t: t, dir: dir, dice: rand.New(rand.NewPCG(uint64(seed), 0))}
		defer w.close()
		play(w)
	})
}

// world is one seed. Only the test's goroutine changes it.
type world struct {
	t         *testing.T
	dir       string
	dice      *rand.Rand
	postgres  bool
	rollsBack bool // the plane returns to its backup without a restore
	story     strings.Builder
	names     int // see fresh

	network  network
	plane    plane
	machines []*machine
	signer   ssh.PublicKey
	owner    map[string]string // the environment of the owner's workstation
	job      map[string]string // the environment in the crontab
	secrets  secrets
}

func (w *world) play() {
	w.setUp()
	for i := range stepsPerSeed {
		step := pick(w, steps)
		if w.rollsBack && i == stepsPerSeed/2 { // every seed has at least one
			step = (*world).rollBack
		}
		step(w)
		if w.checkInvariants().has(wire.OrderWaitsRollback) {
			w.failf("the overview reports a rollback that did not happen, or was resolved")
		}
		if w.oneIn(3) {
			w.repair()
		}
	}

	for _, m := range w.machines {
		w.boot(m.host)
	}

	w.checkInvariants()
	w.repair()
}

func (w *world) setUp() {
	w.owner = map[string]string{"HOME": w.fresh("home")}
	public, private, err := ed25519.GenerateKey(nil)
	w.check(err)
	w.signer, err = ssh.NewPublicKey(public)
	w.check(err)
	key, err := ssh.MarshalPrivateKey(private, "")
	w.check(err)
	w.write(filepath.Join(w.owner["HOME"], ".ssh", "id_ed25519"), pem.EncodeToMemory(key))

	invitation := w.createPlane()
	w.must("login %s --ca-pin %s --invite-file %s --json", w.settings().URL, w.settings().CAPin, invitation)
	w.job = map[string]string{"HOME": w.fresh("job"), "FLEET_TOKEN_FILE": w.fresh("token")}
	w.check(os.Mkdir(w.job["HOME"], 0o700))
	w.must("token add rotator --scope read,rotate --expires 365d --out %s", w.job["FLEET_TOKEN_FILE"])
	w.updateCrontab()
	for _, name := range []string{"web", "db", "laptop"} {
		m := &machine{name: name}
		w.machines = append(w.machines, m)
		w.install(m)
	}
	w.checkInvariants()
	w.backUp()
}

// updateCrontab also runs the job once, which stores the root of its pin.
func (w *world) updateCrontab() {
	now := w.settings()
	if w.job["FLEET_PLANE"] != now.URL || w.job["FLEET_CA_PIN"] != now.CAPin {
		w.job["FLEET_PLANE"], w.job["FLEET_CA_PIN"] = now.URL, now.CAPin
		w.execute(w.job, "ls")
	}
}

func (w *world) logIn() { w.must("login %s --ca-pin %s --json", w.settings().URL, w.settings().CAPin) }

func (w *world) close() {
	for _, m := range w.machines {
		m.host.shutDown()
		m.clone.shutDown()
	}
	w.stopPlane()
	time.Sleep(time.Hour) // a bubble must outlast its goroutines
}

func (w *world) tellf(format string, args ...any) { fmt.Fprintf(&w.story, "# "+format+"\n", args...) }

func (w *world) failf(format string, args ...any) {
	w.t.Helper()
	w.t.Fatalf("\n%s\nFAILURE: %s", w.story.String(), fmt.Sprintf(format, args...))
}

func (w *world) check(err error) {
	w.t.Helper()
	if err != nil {
		w.failf("%v", err)
	}
}

func (w *world) oneIn(n int) bool { return w.dice.IntN(n) == 0 }

func pick[T any](w *world, from []T) T { return from[w.dice.IntN(len(from))] }

// fresh returns an unused path.
func (w *world) fresh(prefix string) string {
	w.names++
	return filepath.Join(w.dir, fmt.Sprint(prefix, w.names))
}

func (w *world) write(path string, content []byte) {
	w.check(os.MkdirAll(filepath.Dir(path), 0o700))
	w.check(os.WriteFile(path, content, 0o600))
}

func (w *world) read(path string) []byte {
	content, err := os.ReadFile(path)
	w.check(err)
	return content
}

// copyDir copies the files of a directory to a new one, and returns its path.
func (w *world) copyDir(from string) string {
	synctest.Wait()
	to := w.fresh("copy")
	entries, err := os.ReadDir(from)
	w.check(err)
	for _, e := range entries {
		if e.Type().IsRegular() {
			w.write(filepath.Join(to, e.Name()), w.read(filepath.Join(from, e.Name())))
		}
	}
	return to
}

func wait(d time.Duration) {
	synctest.Sleep(d)
}

// output collects what a command prints.
type output struct {
	mu   sync.Mutex
	text strings.Builder
}

func (o *output) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.text.Write(p)
}

type result struct {
	line           string
	exit           int
	stdout, stderr string
}

// execute runs fleet. It is safe for concurrent use.
func (w *world) execute(env map[string]string, line string) result {
	var stdout, stderr output
	std := command.IO{Stdin: strings.NewReader(""), Stdout: &stdout, Stderr: &stderr,
		Getenv:        func(name string) string { return env[name] },
		NotifySignals: func(chan<- os.Signal, ...os.Signal) func() { return func() {} }}

	ctx, cancel := context.WithTimeout(w.network.context(), 4*time.Minute)
	defer cancel()

	args := []string{"fleet"}
	if env["FLEET_TOKEN_FILE"] != "" { // flags read their variables from the real environment
		args = append(args, "--plane", env["FLEET_PLANE"], "--ca-pin", env["FLEET_CA_PIN"], "--token-file", env["FLEET_TOKEN_FILE"])
	}

	exit := cli.App(std.Getenv, installenv.Build{}).MainContext(ctx, append(args, strings.Fields(line)...), std)
	return result{line, exit, stdout.text.String(), stderr.text.String()}
}

func (w *world) record(who string, r result) result {
	fmt.Fprintf(&w.story, "%s$ fleet %s\n%s", who, r.line, r.stderr)
	if r.exit != 0 || !strings.HasSuffix(r.line, "--json") {
		w.story.WriteString(r.stdout)
	}
	if r.exit != 0 {
		fmt.Fprintf(&w.story, "[exit %d]\n", r.exit)
	}
	return r
}

func (w *world) run(format string, args ...any) result {
	return w.record("owner", w.execute(w.owner, fmt.Sprintf(format, args...)))
}

func (w *world) must(format string, args ...any) result {
	w.t.Helper()
	r := w.run(format, args...)
	if r.exit != 0 {
		w.failf("the last command failed")
	}
	return r
}

// client returns a client with the owner's session. It is much cheaper than a command.
func (w *world) client() *planeclient.Client {
	workstation := w.workstation()
	session := strings.TrimSpace(string(w.read(filepath.Join(workstation.Dir(), "session"))))
	client, err := planeclient.New(planeclient.Options{
		URL:         workstation.URL(),
		RootsPEM:    workstation.RootsPEM(),
		Token:       secret.FromString(session),
		PoolContext: w.network.context(),
	})
	w.check(err)
	return client
}

// ask runs a command that is not part of the story, and decodes its output.
func (w *world) ask(line string, into any) {
	w.t.Helper()
	r := w.execute(w.owner, line+" --json")
	if err := json.Unmarshal([]byte(r.stdout), into); err != nil || strings.Contains(r.stdout, `"fleet.error/`) {
		w.record("test", r)
		w.failf("cannot decode the output: %v", err)
	}
}
