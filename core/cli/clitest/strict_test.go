//go:build integration

package clitest

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/port"
	"fleet.example/fleet/contrib/test/programs"
	"fleet.example/fleet/core/cli"
	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/wire"
)

// strictCommands has a row for each command that takes a selector.
var strictCommands = map[string]struct {
	rest     string // the words after the machines
	needsOne bool   // an empty selection fails
	schema   string // "" stands for wire.SchemaResults
	byScript bool   // the command needs a release with a history, so strictreleases.txtar checks it
}{
	"exec":         {rest: "-- true", needsOne: true},
	"run":          {rest: "--detach -- true", needsOne: true},
	"order run":    {rest: "-- true", needsOne: true},
	"order submit": {rest: "-- true", needsOne: true},
	"cp":           {needsOne: true},
	"wait":         {rest: "--for ready --timeout 1ms", needsOne: true},
	"probe":        {rest: "--timeout 1ms", needsOne: true},
	"rotate":       {needsOne: true},
	"restart":      {rest: "--or-order", needsOne: true},
	"rollback":     {needsOne: true},
	"drain":        {needsOne: true},

	"release back":    {byScript: true},
	"release promote": {byScript: true},

	"update":      {},
	"uninstall":   {rest: "--yes --or-order"},
	"delete":      {rest: "--yes"},
	"label":       {rest: "a=b"},
	"transfer":    {rest: "--to dana"},
	"start":       {},
	"stop":        {},
	"undrain":     {},
	"proxy set":   {rest: "--proxy off"},
	"signers add": {rest: "--key admin.key.pub"},
	"signers rm":  {rest: "--key SHA256:" + strings.Repeat("A", 43)},
	"team sync":   {},

	"checks":       {},
	"logs":         {schema: wire.SchemaSummary},
	"sessions":     {},
	"proxy show":   {},
	"signers ls":   {},
	"workspace ls": {},
	"ls":           {schema: wire.SchemaMachines},
	"events":       {schema: wire.SchemaEvents},
	"order ls":     {schema: wire.SchemaOrders},
}

// withSelector returns the commands that take a selector, by names such as "order submit".
func withSelector(parent string, commands []*command.Command) map[string]*command.Command {
	found := map[string]*command.Command{}
	for _, cmd := range commands {
		path := strings.TrimSpace(parent + " " + cmd.Name)
		if cmd.Flags.Has("selector") {
			found[path] = cmd
		}
		maps.Copy(found, withSelector(path, slices.Concat(cmd.Sub, cmd.OptionalSub)))
	}
	return found
}

// strictUser runs the real fleet in strict mode, against a real plane.
type strictUser struct {
	plane      *plane
	home, path string
}

func (u strictUser) getenv(name string) string { return map[string]string{"HOME": u.home}[name] }

// strictAnswer is what a script can see of a command.
type strictAnswer struct {
	exit    int
	schema  string
	results int
	errCode string
}

func (u strictUser) run(t *testing.T, line string) strictAnswer {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), bin("fleet"), strings.Fields(line)...)
	cmd.Dir = u.home
	cmd.Env = []string{"HOME=" + u.home, "XDG_RUNTIME_DIR=" + port.SocketDir(t), "PATH=" + u.path, "FLEET_STRICT=1", "FLEET_NO_MUX=1"}
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	stdout, _ := cmd.Output()
	t.Logf("fleet %s: exit %d\n%.600s%s", line, cmd.ProcessState.ExitCode(), stdout, &stderr)

	var doc wire.Summary // wire.Results has the same counts
	for documents := json.NewDecoder(bytes.NewReader(stdout)); documents.More(); {
		var next json.RawMessage
		if err := documents.Decode(&next); err != nil {
			return strictAnswer{exit: cmd.ProcessState.ExitCode(), schema: "text"}
		}
		doc = wire.Summary{}
		json.Unmarshal(next, &doc) // only the last document counts
	}

	var last wire.CLIError
	for text := range bytes.Lines(stderr.Bytes()) {
		json.Unmarshal(text, &last)
	}

	return strictAnswer{cmd.ProcessState.ExitCode(), doc.Schema, doc.OK + doc.Failed + doc.Waiting, last.Error.Code}
}

func newStrictUser(t *testing.T) strictUser {
	u := strictUser{home: t.TempDir(), path: programs.PathWithoutFleet(t)}
	if err := exec.Command("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", filepath.Join(u.home, "admin.key")).Run(); err != nil {
		t.Skip("needs ssh-keygen: ", err)
	}

	var err error
	if u.plane, err = newPlane(t.Context(), filepath.Join(u.home, "plane")); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(u.plane.stop)

	if err := u.plane.save(t.Context(), u.getenv); err != nil {
		t.Fatal(err)
	}

	for _, line := range []string{"person add dana --out invitation", "login --key admin.key --invite-file invitation", "team init team"} {
		if u.run(t, line).exit != 0 {
			t.Fatalf("fleet %s failed", line)
		}
	}

	return u
}

// addMachines adds STEM-named, one machine with the label size=STEM-one, and two with size=STEM-two. They are stopped,
// so no command waits for their orders.
func (u strictUser) addMachines(t *testing.T, stem string) {
	for name, size := range map[string]string{"named": "named", "one": "one", "two": "two", "two-b": "two"} {
		if err := u.plane.addKiosk(t.Context(), u.getenv, stem+"-"+name); err != nil {
			t.Fatal(err)
		}
		stopping := strings.Replace(new(kiosk).checkBody(), wire.ReportedRunning, wire.ReportedStopping, 1)
		if err := u.plane.checkIn(t.Context(), stem+"-"+name, stopping); err != nil {
			t.Fatal(err)
		}
		if u.run(t, fmt.Sprintf("label %s-%s size=%[1]s-%[3]s", stem, name, size)).exit != 0 {
			t.Fatal("cannot label a machine")
		}
	}
}

func strictLine(path, machines string) string {
	switch {
	case path == "cp" && strings.HasPrefix(machines, "-"):
		machines += " admin.key.pub :x"
	case path == "cp":
		machines = "admin.key.pub " + machines + ":x"
	case path == "order ls" && !strings.HasPrefix(machines, "-"):
		machines = "--machine " + machines
	}
	return path + " --json " + machines + " " + strictCommands[path].rest
}

func TestStrictRulesHoldForEveryCommand(t *testing.T) {
	t.Parallel()
	paths := slices.Sorted(maps.Keys(withSelector("", cli.App(func(string) string { return "" }, installenv.Build{}).Commands)))
	if listed := slices.Sorted(maps.Keys(strictCommands)); !slices.Equal(paths, listed) {
		t.Fatalf("strictCommands needs one row for each command with a selector:\n got %q\nwant %q", listed, paths)
	}

	u := newStrictUser(t)
	u.addMachines(t, "spare")
	for _, path := range paths {
		if strictCommands[path].byScript {
			continue
		}
		t.Run(path, func(t *testing.T) {
			stem := "spare"
			if path == "delete" || path == "uninstall" {
				stem = path
				u.addMachines(t, stem)
			}
			u.checkStrictRules(t, path, stem)
		})
	}
}

func (u strictUser) checkStrictRules(t *testing.T, path, stem string) {
	rule := strictCommands[path]
	on := func(machines string) strictAnswer { return u.run(t, strictLine(path, machines)) }
	if got := on(stem + "-nam"); got.schema != "" || got.errCode == "" {
		t.Errorf("a prefix was accepted: %+v", got)
	}
	if got := on("-l szie!=x"); got.schema != "" || got.errCode != "unknown_key" {
		t.Errorf("a mistyped key was accepted: %+v", got)
	}

	want := on("-l size=" + stem + "-two")
	switch {
	case rule.schema == "" && (want.schema != wire.SchemaResults || want.results != 2):
		t.Fatalf("two machines: got %+v, want two results", want)
	case rule.schema != "" && want.schema != rule.schema:
		t.Fatalf("two machines: got %+v, want %s", want, rule.schema)
	}
	want.results /= 2
	for _, machines := range []string{"-l size=" + stem + "-one", stem + "-named"} {
		if got := on(machines); got != want {
			t.Errorf("%s: got %+v, want %+v, as for two machines", machines, got, want)
		}
	}

	switch none := on("-l size=none"); {
	case rule.needsOne && (none.exit == 0 || none.errCode != wire.CodeNotFound):
		t.Errorf("no machines: got %+v, want the error not_found", none)
	case !rule.needsOne && none != strictAnswer{schema: want.schema}:
		t.Errorf("no machines: got %+v, want an empty %s", none, want.schema)
	}
}
