//go:build integration

package clitest

import (
	"bytes"
	"context"
	"encoding/json"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"fleet.example/fleet/contrib/test/port"
	"fleet.example/fleet/core/cli"
	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
)

// documentCase is a command line that changes something at the plane. In all lines, @ stands for a new number.
type documentCase struct {
	before []string // commands of fleet, `kiosk NAME…` or `installs NAME`
	line   string
	waits  bool // the command polls until it is stopped
	long   bool // it sends too many requests to try them all
}

// withRelease installs the release r@ on a new machine.
var withRelease = []string{"kiosk a@", "team save --all", "run a@ --release r@=v1 --detach -- true", "installs a@"}

// documentCases has the commands whose document must survive an interrupt or an error of the plane. Every other command
// is in exemptCommands.
var documentCases = map[string][]documentCase{
	"run": {
		{line: "run k1 k2 -- true @", waits: true},
		{line: "run k1 -- true @", waits: true},
		{line: "run k1 k2 --release r@=v1 -- true", waits: true},
	},
	"order run": {{line: "order run k1 k2 -- true @", waits: true}},
	"order submit": {
		{line: "order submit k1 k2 --wait -- true @", waits: true},
		{line: "order submit k1 --wait -- true @", waits: true},
	},
	"order retry": {{
		before: []string{"run k1 k2 --detach --id o@ -- true @", "order cancel o@"},
		line:   "order retry o@ --cancelled --wait", waits: true,
	}},
	"order cancel": {
		{before: []string{"run k1 k2 --detach --id o@ -- true @"}, line: "order cancel o@"},
		{before: []string{"run k1 --detach --id o@ -- true @"}, line: "order cancel o@ --running"},
	},
	"order dismiss": {{before: []string{"run k1 --detach --id o@ -- true @"}, line: "order dismiss o@ o@"}},

	"release promote": {{before: withRelease, line: "release promote r@=v1 k1", waits: true}},
	"release back": {{
		before: slices.Concat(withRelease, []string{"run a@ --release r@=v2 --detach -- true", "installs a@"}),
		line:   "release back r@ --yes", waits: true,
	}, {
		before: slices.Concat(withRelease, []string{"run a@ --release r@=v2 --detach -- true"}), // the rollout is under way
		line:   "release back r@ --yes", long: true,
	}},
	"release sync": {{before: withRelease, line: "release sync r@ --again a@ --yes"}},
	"release rm":   {{before: withRelease, line: "release rm r@ --yes"}},

	"admit":    {{line: "admit a@ b@ --out admissions@"}},
	"label":    {{line: "label k1 k2 n=v@"}},
	"transfer": {{line: "transfer k1 k2 --to dana"}},
	"delete":   {{before: []string{"kiosk a@ b@"}, line: "delete a@ b@ --yes"}},
	"probe":    {{line: "probe k1 k2", waits: true}},
	"rotate":   {{line: "rotate k1 k2 --wait", waits: true}, {line: "rotate k1 --wait", waits: true}},

	"restart":     {{line: "restart k1 k2 --or-order", waits: true}},
	"rollback":    {{before: []string{"kiosk a@"}, line: "rollback a@ --or-order", waits: true}},
	"uninstall":   {{before: []string{"kiosk a@"}, line: "uninstall a@ --yes --or-order", waits: true}},
	"proxy set":   {{line: "proxy set k1 k2 --proxy off --or-order", waits: true}},
	"signers add": {{line: "signers add k1 k2 --key ci.key.pub --or-order", waits: true}},
	"signers rm":  {{line: "signers rm k1 k2 --or-order --key SHA256:" + strings.Repeat("A", 43), waits: true}},
	"team sync":   {{before: []string{"kiosk a@"}, line: "team sync a@", waits: true}},

	"drill rotate": {{line: "drill rotate", waits: true}},
	"rotate gate":  {{line: "rotate gate --leave k1", waits: true}},
	"rotate url":   {{line: "rotate url --to https://localhost:1 --leave k1", waits: true}},
	"rotate ca":    {{line: "rotate ca --to plane/root.next.pem --leave k1", waits: true}},
}

// exemptCommands lists the other commands, by the reason why they have no case.
var exemptCommands = map[string][]string{
	"changes nothing": {
		"whoami", "overview", "ls", "show", "events", "checks", "wait", "sessions", "audit", "audit verify", "config",
		"completion", "version", "test", "ssh-config", "image ls", "release ls", "release get", "order output", "order ls",
		"order show", "order wait", "file ls", "file cat", "file watch", "workspace ls", "workspace show", "team status",
		"plugin ls", "plugin describe", "trust ls", "host ls", "host export", "proxy show", "signers ls", "person ls",
		"person show", "person key ls", "token ls", "depot show", "artifact images", "artifact verify", "mux status",
		"__manual", "__complete",
	},
	"makes one change in one request": {
		"logout", "web", "approve", "deny", "rename", "kill", "file write", "file rm", "workspace clean",
		"workspace rm", "person add", "person role", "person lock", "person unlock", "person rm", "person key add",
		"person key rm", "token add", "token rm", "mux start", "mux stop",
	},
	"has no document that could describe half of its work": {
		"setup", "backup", "login", "logs", "shell", "attach", "rsh", "forward", "workspace create", "release keep", "image build",
		"team stolen", "image retire", "team init", "team use", "team add", "team add-key", "team replace-key", "team rm", "team merge",
		"team upgrade", "team save", "team allow", "team forget", "team backup", "team recover", "plugin install",
		"plugin sync", "plugin rm", "plugin test", "plugin relay", "trust", "trust rm", "host link", "host audience", "host unlink",
		"host import", "depot use", "depot copy-from", "depot forget", "depot serve", "artifact build", "artifact bundle",
		"artifact retire", "artifact trust", "mux serve", "ssh-setup", "ssh-proxy",
	},
	// R59 applies to the rest, and names them as untested.
	"changes only a host or the depot, so the plane has no answer to hold back": {
		"exec", "cp", "stop", "start", "drain", "undrain", "order free",
	},
	"needs a signed artifact": {"install", "update"},
}

// commandPaths returns the names of all commands that can run, such as "order submit".
func commandPaths(parent string, commands []*command.Command) (paths []string) {
	for _, cmd := range commands {
		path := strings.TrimSpace(parent + " " + cmd.Name)
		if cmd.Run != nil || cmd.RunRaw != nil {
			paths = append(paths, path)
		}
		paths = append(paths, commandPaths(path, slices.Concat(cmd.Sub, cmd.OptionalSub))...)
	}
	return paths
}

func TestEveryCommandHasDocumentCaseOrExemption(t *testing.T) { // R59
	rows := slices.Collect(maps.Keys(documentCases))
	for _, paths := range exemptCommands {
		rows = append(rows, paths...)
	}

	for _, path := range commandPaths("", cli.App(func(string) string { return "" }, installenv.Build{}).Commands) {
		i := slices.Index(rows, path)
		if i < 0 {
			t.Errorf("fleet %s needs a row in documentCases or exemptCommands", path)
			continue
		}
		rows = slices.Delete(rows, i, i+1)
	}

	if len(rows) > 0 {
		t.Errorf("these rows are duplicates, or name no command: %q", rows)
	}
}

// documentTeam is a team whose plane can fail.
type documentTeam struct {
	*agedTeam
	faulty *faultyPlane
	runs   int
}

func newDocumentTeam(t *testing.T) *documentTeam {
	team := &documentTeam{agedTeam: newAgedTeam(t, 1)}
	team.faulty = newFaultyPlane(t, team.plane)
	team.prepare("kiosk k1 k2")
	team.prepare("team save --all")
	return team
}

func TestDocumentSurvivesInterruptAndPlaneError(t *testing.T) { // R59
	t.Parallel()
	shared := newDocumentTeam(t)
	for _, path := range slices.Sorted(maps.Keys(documentCases)) {
		t.Run(path, func(t *testing.T) {
			team := shared
			if path == "drill rotate" { // its drill would block fleet rotate gate
				team = newDocumentTeam(t)
			}

			team.TB = t
			for _, c := range documentCases[path] {
				team.sweep(c, false)
				team.sweep(c, true)
			}
		})
	}
}

// prepare runs a line of documentCase.before.
func (d *documentTeam) prepare(line string) {
	d.Helper()
	verb, names, _ := strings.Cut(line, " ")
	switch verb {
	case "kiosk":
		getenv := func(name string) string { return map[string]string{"HOME": d.dir + "/home"}[name] }
		for name := range strings.FieldsSeq(names) {
			d.check(d.plane.addKiosk(d.Context(), getenv, name))
		}
	case "installs":
		_, err := d.plane.install(d.Context(), names, "")
		d.check(err)
	default:
		d.fleet(line)
	}
}

// sweep injects a fault into each request between a command's first change and its document.
func (d *documentTeam) sweep(c documentCase, refuses bool) {
	polls := 2
	if refuses {
		polls = 1
	}

	for at := 1; (!c.waits && !c.long) || at <= polls; at++ {
		d.runs++
		numbered := strings.NewReplacer("@", strconv.Itoa(d.runs)).Replace
		for _, line := range c.before {
			d.prepare(numbered(line))
		}

		if !d.runWithFault(numbered(c.line), planeFault{at: at, refuses: refuses}) {
			return
		}
	}
}

// runWithFault checks that a command prints one document. It reports whether the fault came before that document.
func (d *documentTeam) runWithFault(line string, fault planeFault) bool {
	ctx, cancel := context.WithTimeout(d.Context(), commandTimeout/4)
	defer cancel()

	stdout, err := os.Create(d.dir + "/stdout")
	d.check(err)
	defer stdout.Close()

	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, bin("fleet-host"), withJSON(line)...)
	cmd.Dir = d.dir
	cmd.Env = []string{"PATH=" + binaries, "HOME=" + d.dir + "/home", "XDG_RUNTIME_DIR=" + port.SocketDir(d), "FLEET_NO_MUX=1"}
	cmd.Stdout = stdout
	cmd.Stderr = &stderr

	var wasEarly atomic.Bool
	process := make(chan *os.Process, 1)
	fault.reached = func() {
		info, err := stdout.Stat()
		wasEarly.Store(err == nil && info.Size() == 0)
		if !fault.refuses {
			(<-process).Signal(syscall.SIGTERM)
		}
	}

	d.faulty.inject(&fault)
	d.check(cmd.Start())
	process <- cmd.Process
	cmd.Wait()
	got := d.faulty.inject(nil)

	out, err := os.ReadFile(stdout.Name())
	d.check(err)

	var doc struct{ Schema string }
	problem := ""
	switch {
	case ctx.Err() != nil:
		problem = "did not exit"
	case !got.changed:
		problem = "changed nothing"
	case json.Unmarshal(out, &doc) != nil || doc.Schema == "":
		problem = "did not print one document"
	default:
		return wasEarly.Load()
	}

	d.Errorf("fleet %s %s (request %d, refused: %v, %v)\n%.600s%s", line, problem, got.at, got.refuses, cmd.ProcessState, out, &stderr)
	return false
}

// withJSON splits a command line, and adds --json before any `--`.
func withJSON(line string) []string {
	own, rest, hasRest := strings.Cut(line, " -- ")
	if hasRest {
		return strings.Fields(own + " --json -- " + rest)
	}
	return strings.Fields(own + " --json")
}
