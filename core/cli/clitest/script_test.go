//go:build integration

package clitest

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"fleet.example/fleet/contrib/test/port"
	"fleet.example/fleet/contrib/test/programs"
)

// binaries is the directory of the tested programs: the real fleet, its helpers, and planed.
var binaries string

// withSayingHost is a directory with the real fleet, and a fleet-host that prints its arguments instead of starting a
// mux. With $SAY_ALL, it does so for every command. Scripts find the directory in $SAYING.
var withSayingHost string

const sayingHost = `#!/bin/sh
[ -n "$SAY_ALL" ] || [ "$1 $2" = "mux serve" ] || exec "$SAYING/real" "$@"
echo "fleet-host: $*"
exit 42
`

func TestMain(m *testing.M) {
	dir, err := os.MkdirTemp("", "clitest-")
	if err != nil {
		panic(err)
	}

	binaries = dir
	if err := programs.Build(dir, []string{"-ldflags", "-s -X main.version=1.2.3"}, "fleet", "fleet-host", "planed", "depotd"); err != nil {
		panic(err)
	}

	withSayingHost = filepath.Join(dir, "saying")
	if err := os.Mkdir(withSayingHost, 0o755); err != nil {
		panic(err)
	}

	for name, link := range map[string]string{"fleet": "fleet", "fleet-host": "real"} {
		if err := os.Link(bin(name), filepath.Join(withSayingHost, link)); err != nil {
			panic(err)
		}
	}

	if err := os.WriteFile(filepath.Join(withSayingHost, "fleet-host"), []byte(sayingHost), 0o755); err != nil {
		panic(err)
	}

	code := m.Run()
	os.RemoveAll(dir)
	os.Exit(code)
}

func TestScripts(t *testing.T) { runScripts(t, "testdata/script") }

// TestSmokeScripts runs the scripts for make test: one for each main subject.
func TestSmokeScripts(t *testing.T) { runScripts(t, "testdata/smoke") }

func runScripts(t *testing.T, dir string) {
	params := scriptParams(t)
	params.Dir = dir
	testscript.RunT(validatingT{t}, params)
}

func scriptParams(t *testing.T) testscript.Params {
	path := programs.PathWithoutFleet(t)
	return testscript.Params{
		RequireUniqueNames:  true,
		RequireExplicitExec: true,
		Setup: func(e *testscript.Env) error {
			e.Setenv("PATH", binaries+string(os.PathListSeparator)+path)
			e.Setenv("HOME", filepath.Join(e.WorkDir, "home"))
			e.Setenv("XDG_RUNTIME_DIR", port.SocketDir(t))
			e.Setenv("BIN", binaries)
			e.Setenv("SAYING", withSayingHost)
			e.Setenv("TERM", "xterm")
			e.Setenv("TZ", "UTC")
			return os.MkdirAll(filepath.Join(e.WorkDir, "home"), 0o700)
		},
		Cmds: map[string]func(*testscript.TestScript, bool, []string){
			"plane":     cmdPlane,
			"machine":   cmdMachine,
			"person":    cmdPerson,
			"link":      cmdLink,
			"check":     cmdCheckIn,
			"order":     cmdOrder,
			"falsemark": cmdFalseMark,
			"report":    cmdReport,
			"address":   cmdAddress,
			"noorder":   cmdNoOrder,
			"depot":     cmdDepot,
			"kiosk":     cmdKiosk,
			"asks":      cmdAsks,
			"installs":  cmdInstalls,
			"succeeds":  cmdSucceeds,
			"unhealthy": cmdUnhealthy,
			"off":       cmdOff,
			"mode":      cmdMode,
			"lines":     cmdLines,
			"width":     cmdWidth,
			"now":       cmdNow,
			"until":     cmdUntil,
			"terminal":  cmdTerminal,
			"fits":      cmdFits,
		},
	}
}

// cmdNow is the script command `now VARIABLE`. It sets the variable to the present time.
func cmdNow(ts *testscript.TestScript, _ bool, args []string) {
	ts.Setenv(args[0], time.Now().Format(time.RFC3339Nano))
}

// commandTimeout is the time limit for one command in a script.
const commandTimeout = 2 * time.Minute

func do(ts *testscript.TestScript, neg bool, f func(context.Context) error) {
	ctx, cancel := context.WithTimeout(context.Background(), commandTimeout)
	defer cancel()
	switch err := f(ctx); {
	case neg && err == nil:
		ts.Fatalf("it went well, against expectation")
	case !neg:
		ts.Check(err)
	}
}

// planes has the plane of each running script. Scripts run in parallel.
var planes sync.Map // *testscript.TestScript to *plane

func current(ts *testscript.TestScript) *plane {
	p, ok := planes.Load(ts)
	if !ok {
		ts.Fatalf("no plane; the script has to start one first")
	}
	return p.(*plane)
}

// cmdPlane is the script command `plane new|stop|start|quick`. `plane new` creates a plane, logs dana in, and sets
// $PLANE to its URL, $PIN to its pin and $PLANE_DIR to its data directory. `plane start` starts that plane again with
// the check-in interval `steady`, and `plane quick` with the interval `quick`.
func cmdPlane(ts *testscript.TestScript, neg bool, args []string) {
	do(ts, neg, func(ctx context.Context) error {
		switch strings.Join(args, " ") {
		case "new":
			p, err := newPlane(ctx, ts.MkAbs("plane"))
			if err != nil {
				return err
			}
			planes.Store(ts, p)
			ts.Defer(func() { p.stop(); planes.Delete(ts) })
			ts.Setenv("PLANE", p.url)
			ts.Setenv("PIN", p.pin)
			ts.Setenv("PLANE_DIR", p.dir)
			return p.save(ctx, ts.Getenv)
		case "stop":
			current(ts).stop()
			return nil
		case "start":
			return current(ts).start(ctx, steady)
		case "quick":
			return current(ts).start(ctx, quick)
		}

		ts.Fatalf("usage: plane new|stop|start|quick")
		return nil
	})
}

// cmdMachine is the script command `machine NAME [K=V…]`. It admits a machine and sets $NAME to its
// ID.
func cmdMachine(ts *testscript.TestScript, neg bool, args []string) {
	labels := map[string]string{}
	for _, kv := range args[1:] {
		k, v, _ := strings.Cut(kv, "=")
		labels[k] = v
	}
	do(ts, neg, func(ctx context.Context) error {
		id, err := current(ts).admit(ctx, args[0], labels)
		ts.Setenv(strings.ReplaceAll(args[0], "-", "_"), id)
		return err
	})
}

// cmdPerson is the script command `person NAME ROLE`. It logs in a new person and writes the token
// to NAME.session.
func cmdPerson(ts *testscript.TestScript, neg bool, args []string) {
	do(ts, neg, func(ctx context.Context) error {
		session, err := current(ts).join(ctx, args[0], args[1])
		if err != nil {
			return err
		}
		return os.WriteFile(ts.MkAbs(args[0]+".session"), []byte(session.Reveal()+"\n"), 0o600)
	})
}

// cmdLink is the script command `link NAME HOST`. It links a machine to an SSH destination.
func cmdLink(ts *testscript.TestScript, neg bool, args []string) {
	do(ts, neg, func(ctx context.Context) error { return current(ts).link(ctx, ts.Getenv, args[0], args[1]) })
}

// cmdCheckIn is the script command `check NAME FILE`. It sends the content of the file as a check-in of
// the machine.
func cmdCheckIn(ts *testscript.TestScript, neg bool, args []string) {
	do(ts, neg, func(ctx context.Context) error { return current(ts).checkIn(ctx, args[0], ts.ReadFile(args[1])) })
}

// cmdUntil is the script command `until PATTERN PROGRAM [ARG…]`. It is like exec followed by stdout PATTERN, but
// runs the program again until the output matches. It is for completion and the greeting, which omit an answer
// that takes too long.
func cmdUntil(ts *testscript.TestScript, neg bool, args []string) {
	pattern, err := regexp.Compile("(?m)" + args[0])
	ts.Check(err)
	if !programs.Await(commandTimeout, func() bool {
		ts.Check(ts.Exec(args[1], args[2:]...))
		return pattern.MatchString(ts.ReadFile("stdout"))
	}) {
		ts.Fatalf("no match for %#q found in stdout", args[0])
	}
}

// cmdMode is the script command `mode FILE 0600`. It fails if the file has another mode.
func cmdMode(ts *testscript.TestScript, neg bool, args []string) {
	st, err := os.Stat(ts.MkAbs(args[0]))
	ts.Check(err)
	if got := fmt.Sprintf("%04o", st.Mode().Perm()); (got == args[1]) == neg {
		ts.Fatalf("%s has mode %s", args[0], got)
	}
}

// cmdLines is the script command `lines FILE N`. It fails if the file does not have N lines.
func cmdLines(ts *testscript.TestScript, neg bool, args []string) {
	n := strings.Count(ts.ReadFile(args[0]), "\n")
	if want := args[1]; (strconv.Itoa(n) == want) == neg {
		ts.Fatalf("%s has %d lines", args[0], n)
	}
}

// cmdWidth is the script command `width FILE N`. It fails if a line is longer than N characters.
func cmdWidth(ts *testscript.TestScript, neg bool, args []string) {
	limit, err := strconv.Atoi(args[1])
	ts.Check(err)
	for line := range strings.Lines(ts.ReadFile(args[0])) {
		if n := len([]rune(strings.TrimSuffix(line, "\n"))); n > limit {
			ts.Fatalf("%d characters: %s", n, line)
		}
	}
}
