package command

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

type got struct {
	Args, Rest, Slice []string
	S                 string
	B, C              bool
	D                 time.Duration
}

func run(t *testing.T, args ...string) (g *got, exit int, out, errOut string) {
	t.Helper()
	var (
		slice        []string
		str          string
		boolB, boolC bool
		dur          time.Duration
	)

	action := func(_ context.Context, c *Call) error {
		g = &got{c.Args, c.RemoteCommand, slice, str, boolB, boolC, dur}
		if c.Arg(0) == "fail" {
			return fault.New(fault.NotFound, "not_found", "no such thing").WithHint("look elsewhere")
		}
		if c.Arg(0) == "exit" {
			return &SilentExit{42}
		}
		return nil
	}

	flags := func() Flags {
		return append(JSONFlags(true),
			String(&str, "str", "", "").Alias("s"),
			Bool(&boolB, "bool", "").Alias("b"),
			Bool(&boolC, "c", ""),
			Strings(&slice, "slice", "").Alias("l"),
			Duration(&dur, "dur", time.Minute, "how `LONG`"))
	}

	app := &App{Name: "fleet", Summary: "x", Version: "1",
		GlobalFlags: Flags{String(new(string), "plane", "", "")},
		Commands: []*Command{
			{Name: "do", ArgsUsage: "[THING]…", Summary: "does", MaxArgs: -1, Flags: flags(), Run: action},
			{Name: "one", ArgsUsage: "THING", Summary: "takes one", MinArgs: 1, MaxArgs: 1, Run: action, FailureExitOverride: 255},
			{Name: "exec", ArgsUsage: "M -- CMD", Summary: "runs", MinArgs: 1, MaxArgs: 1, RestMode: RestRequired, Flags: flags(), Run: action},
			{Name: "group", Summary: "groups", Sub: []*Command{{Name: "sub", Summary: "sub", MaxArgs: 0, Run: action}}},
		},
		HelpTopics: []Topic{{Name: "exit-codes", Summary: "what they mean", Text: "0 is good"}},
	}

	var o, e strings.Builder
	exit = app.run(t.Context(), append([]string{"fleet"}, args...),
		IO{Stdin: strings.NewReader(""), Stdout: &o, Stderr: &e, Getenv: func(string) string { return "" }})
	return g, exit, o.String(), e.String()
}

func TestFlagsWorkAnywhereAndKeepCommas(t *testing.T) {
	for _, c := range []struct {
		line string
		want got
	}{
		{"do a --str x b", got{Args: []string{"a", "b"}, S: "x", D: time.Minute}},
		{"do --str=x a -b", got{Args: []string{"a"}, S: "x", B: true, D: time.Minute}},
		{"do a -bc", got{Args: []string{"a"}, B: true, C: true, D: time.Minute}},
		{"do a -bsx", got{Args: []string{"a"}, B: true, S: "x", D: time.Minute}},
		{"do a -bs x", got{Args: []string{"a"}, B: true, S: "x", D: time.Minute}},
		{"--plane p do a", got{Args: []string{"a"}, D: time.Minute}},
		{"do a --plane p", got{Args: []string{"a"}, D: time.Minute}},
		{"do -l a=b,c=d -l e,f -", got{Args: []string{"-"}, Slice: []string{"a=b,c=d", "e,f"}, D: time.Minute}},
		{"do a -- -b --str", got{Args: []string{"a", "-b", "--str"}, D: time.Minute}},
		{"do --dur 3d", got{D: 72 * time.Hour}},
		{"exec m -b -- ls -l -- x", got{Args: []string{"m"}, Rest: []string{"ls", "-l", "--", "x"}, B: true, D: time.Minute}},
		{"do --str=--bool", got{S: "--bool", D: time.Minute}},
		{"do --str -x", got{S: "-x", D: time.Minute}},
	} {
		g, exit, _, e := run(t, strings.Fields(c.line)...)
		if exit != 0 || g == nil {
			t.Errorf("%s: exit %d: %s", c.line, exit, e)
			continue
		}
		if d := cmp.Diff(c.want, *g, cmp.Transformer("nil", func(s []string) string { return fmt.Sprint(s) })); d != "" {
			t.Errorf(`%s: Diff: got %s, want ""`, c.line, d)
		}
	}
}

func TestUsageErrorExits2WithoutRunning(t *testing.T) {
	for _, line := range []string{
		"do --nope", "do -z", "do --str", "do -bz", "one", "one a b", "nope", "group nope", "group sub x",
		"exec m", "exec m --", "do --dur 5", "do --dur=-5s", "do --b", "--nope do", "help nope", "do --bool=maybe",
	} {
		g, exit, out, e := run(t, strings.Fields(line)...)
		if exit != 2 || g != nil || out != "" || !strings.HasPrefix(e, "fleet: ") {
			t.Errorf("%s: exit %d, ran %v, stdout %q, stderr %q", line, exit, g != nil, out, e)
		}
	}
}

func TestErrorIsTextOrJSON(t *testing.T) {
	_, exit, _, e := run(t, "do", "fail")
	if exit != 5 || e != "fleet: no such thing\nhint: look elsewhere\n" {
		t.Errorf("exit %d, %q", exit, e)
	}

	for _, args := range [][]string{{"do", "--json", "fail"}, {"do", "fail", "--jsonl"}} {
		_, exit, _, e = run(t, args...)
		var doc wire.CLIError
		if err := json.Unmarshal([]byte(e), &doc); err != nil || exit != 5 {
			t.Fatalf("exit %d, %q: %v", exit, e, err)
		}
		if d := cmp.Diff(wire.CLIError{
			Schema: "fleet.error/v1",
			Error:  wire.CLIErrorDetail{Code: "not_found", Message: "no such thing", Hint: "look elsewhere", ExitCode: 5},
		}, doc); d != "" {
			t.Errorf(`Diff: got %q, want ""`, d)
		}
	}

	if _, exit, _, e := run(t, "do", "--json", "--nope"); exit != 2 || !strings.HasPrefix(e, `{"schema":"fleet.error/v1"`) {
		t.Errorf("exit %d, %q", exit, e)
	}
	if _, exit, _, _ := run(t, "one", "fail"); exit != 255 {
		t.Errorf("exit %d, want the command's own 255", exit)
	}
	if _, exit, _, e := run(t, "one", "exit"); exit != 42 || e != "" {
		t.Errorf("exit %d, %q; want 42 and silence", exit, e)
	}
}

// TestSecondInterruptEndsTheProcess runs the test binary again as the program that gets the
// signals.
func TestSecondInterruptEndsTheProcess(t *testing.T) {
	const program = "FLEET_TEST_STUBBORN"
	if os.Getenv(program) != "" {
		a := &App{Name: "x", CancelOnSignal: true, Commands: []*Command{{Name: "stay", Run: func(ctx context.Context, c *Call) error {
			c.Stdout.Println("begun")
			<-ctx.Done()
			c.Stdout.Println("cancelled")
			select {}
		}}}}
		a.Main([]string{"x", "stay"}, IO{Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr, Getenv: os.Getenv})
	}

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	c := exec.CommandContext(ctx, os.Args[0], "-test.run=^"+t.Name()+"$")
	c.Env = append(os.Environ(), program+"=1")
	out, err := c.StdoutPipe()
	if err == nil {
		err = c.Start()
	}
	if err != nil {
		t.Fatal(err)
	}

	lines := bufio.NewScanner(out)
	for _, want := range []string{"begun", "cancelled"} {
		if !lines.Scan() || lines.Text() != want {
			t.Fatalf("%q, not %q", lines.Text(), want)
		}
		c.Process.Signal(os.Interrupt)
	}

	ended := make(chan struct{})
	go func() { // this goroutine closes a channel when the program has ended
		defer close(ended)
		c.Wait()
	}()

	// After the first interrupt, the program needs a moment to restore the default handling of
	// signals. The second interrupt is therefore repeated until it ends the program.
	again := time.NewTicker(10 * time.Millisecond)
	defer again.Stop()

	for running := true; running; {
		select {
		case <-ended:
			running = false
		case <-again.C:
			c.Process.Signal(os.Interrupt)
		}
	}

	if s, ok := c.ProcessState.Sys().(syscall.WaitStatus); !ok || s.Signal() != syscall.SIGINT {
		t.Errorf("process: got %v, want it killed by SIGINT", c.ProcessState)
	}
}

func TestDuplicateSIGTERMLetsCommandFinish(t *testing.T) { // R59
	const program = "FLEET_TEST_TERMINATED_TWICE"
	if os.Getenv(program) != "" {
		a := &App{Name: "x", CancelOnSignal: true, Commands: []*Command{{Name: "save", Run: func(ctx context.Context, c *Call) error {
			syscall.Kill(os.Getpid(), syscall.SIGTERM)
			<-ctx.Done()
			for range 20 { // the handler would be removed just after the context ends
				runtime.Gosched()
				syscall.Kill(os.Getpid(), syscall.SIGTERM)
			}
			c.Stdout.Println("saved")
			return ctx.Err()
		}}}}
		os.Exit(a.Main([]string{"x", "save"}, IO{Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr, Getenv: os.Getenv}))
	}

	c := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	c.Env = append(os.Environ(), program+"=1")
	if out, err := c.Output(); string(out) != "saved\n" {
		t.Errorf("got the output %q and the error %v, want the command's last line", out, err)
	}
}

func TestInterruptIsReportedWhateverTheReaderDoes(t *testing.T) { // R59
	const program = "FLEET_TEST_LAST_DOCUMENT"
	if os.Getenv(program) != "" {
		a := &App{Name: "x", CancelOnSignal: true, Commands: []*Command{{Name: "run", Run: func(ctx context.Context, c *Call) error {
			syscall.Kill(os.Getpid(), syscall.SIGTERM)
			<-ctx.Done()
			c.OnForcedExit(func() { c.Notef("the batch continues") })
			c.Stdout.Raw().Write(make([]byte, 2<<20))
			return errors.New("the batch continues")
		}}}}
		os.Exit(a.Main([]string{"x", "run"}, OS()))
	}

	for _, row := range []struct {
		name                       string
		readerExits, stderrIsPiped bool
	}{
		{name: "the reader has exited", readerExits: true},
		{name: "the reader is stalled"},
		{name: "the reader of both streams is stalled", stderrIsPiped: true},
	} {
		reader, writer, err := os.Pipe()
		if err != nil {
			t.Fatal(err)
		}
		defer reader.Close()
		defer writer.Close()
		if row.readerExits {
			reader.Close()
		}

		var stderr strings.Builder
		c := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
		c.Env = append(os.Environ(), program+"=1")
		c.Stdout = writer
		c.Stderr = &stderr
		if row.stderrIsPiped {
			c.Stderr = writer
		}

		err = c.Run()
		if c.ProcessState.ExitCode() != 130 || (!row.stderrIsPiped && !strings.Contains(stderr.String(), "the batch continues")) {
			t.Errorf("%s: got %v and %q, want exit code 130 and the message", row.name, err, &stderr)
		}
	}
}

func TestHelpGoesToStdout(t *testing.T) {
	for line, want := range map[string]string{
		"": "Usage: fleet COMMAND", "help": "exit-codes", "--help": "Commands:", "help do": "--dur LONG", "do -h": "Usage: fleet do [FLAGS] [THING]…",
		"do x --help": "Does.", "help exit-codes": "0 is good", "group": "sub", "help group sub": "Usage: fleet group sub",
	} {
		_, exit, out, e := run(t, strings.Fields(line)...)
		if exit != 0 || !strings.Contains(out, want) || e != "" {
			t.Errorf("%q: exit %d, %q, %q", line, exit, out, e)
		}
	}
}

func FuzzResolve(f *testing.F) {
	f.Add("do\x00-bsx\x00--\x00-l")
	f.Add("")
	f.Add("group\x00")
	f.Fuzz(func(t *testing.T, line string) {
		run(t, strings.Split(line, "\x00")...)
	})
}

func TestExternalCommandsExistOnlyAtTheTopLevel(t *testing.T) {
	var name string
	var words []string
	app := &App{Name: "fleet", Summary: "x",
		GlobalFlags: Flags{String(new(string), "plane", "", "")},
		Commands:    []*Command{{Name: "group", Summary: "groups", Sub: []*Command{{Name: "sub", Summary: "s"}}}},
		LoadExternalCommands: func() []*Command {
			return []*Command{{Name: "hello", Run: func(_ context.Context, c *Call) error {
				name, words = "hello", c.Args
				return &SilentExit{Status: 7}
			}}}
		},
	}

	std := IO{Stdin: strings.NewReader(""), Stdout: &strings.Builder{}, Stderr: &strings.Builder{}, Getenv: func(string) string { return "" }}
	if exit := app.run(t.Context(), []string{"fleet", "--plane", "https://p", "hello", "-x"}, std); exit != 7 || name != "hello" {
		t.Fatalf(`run: got exit %v, name %q; want exit 7 and name "hello"`, exit, name)
	}

	if diff := cmp.Diff([]string{"--plane=https://p", "-x"}, words); diff != "" {
		t.Errorf(`Diff: got %q, want ""`, diff)
	}

	name = ""
	if exit := app.run(t.Context(), []string{"fleet", "group", "hello"}, std); exit != fault.Usage || name != "" {
		t.Errorf("run: got exit %v, name %q; want exit fault.Usage and empty name", exit, name)
	}
}

func TestHelpWrapsAtWidth(t *testing.T) {
	long := strings.Repeat("words of help ", 20)
	app := &App{
		Name:    "fleet",
		Summary: "x",
		Commands: []*Command{{Name: "do", Summary: strings.TrimSpace(long), Help: long + "\n\n  as it\n  is   typed\n\nlast", MaxArgs: 0,
			Flags: Flags{String(new(string), "a-flag-with-a-name-that-is-long", "", long)}, Run: func(context.Context, *Call) error { return nil }}},
	}

	for _, args := range [][]string{{"help"}, {"help", "do"}} {
		var out strings.Builder
		if exit := app.run(t.Context(), append([]string{"fleet"}, args...), IO{Stdout: &out, Getenv: func(string) string { return "" }}); exit != 0 {
			t.Fatalf("run: got exit %v, want 0", exit)
		}

		for line := range strings.Lines(out.String()) {
			if n := len(strings.TrimSuffix(line, "\n")); n > MaxLineWidth || strings.HasSuffix(line, " \n") {
				t.Errorf("help line: got %d, line %q; want it within the width and without a trailing space", n, line)
			}
		}

		if args := len(args); args == 2 && !strings.Contains(out.String(), "\n\n  as it\n  is   typed\n\nlast\n") {
			t.Errorf("an indented paragraph was wrapped:\n%s", out.String())
		}
	}

	if got := Wrap(strings.Repeat("x", 100)+" y", "  "); got != strings.Repeat("x", 100)+"\n  y" {
		t.Errorf("Wrap: got %q, want the long word unbroken on its own line", got)
	}
}

func TestGivenIgnoresConfiguration(t *testing.T) {
	for _, args := range [][]string{{"do"}, {"do", "--num", "4"}} {
		var num int
		var given, set bool
		app := &App{Name: "fleet", LoadConfig: func() (map[string]string, error) { return map[string]string{"num": "3"}, nil },
			Commands: []*Command{{
				Name:  "do",
				Flags: Flags{Int(&num, "num", 2, "").TrackSetOutsideConfig(&given).TrackSet(&set)},
				Run: func(_ context.Context, c *Call) error {
					if given != (len(args) > 1) || !set || num != 3+len(args)/3 {
						t.Errorf("%v: given %t, set %t, %d", args, given, set, num)
					}
					return nil
				},
			}}}

		var e strings.Builder
		if exit := app.run(t.Context(), append([]string{"fleet"}, args...), IO{Stderr: &e, Getenv: func(string) string { return "" }}); exit != 0 {
			t.Fatalf("run: got exit %v, %q; want exit 0", exit, e.String())
		}
	}
}

func TestUsageErrorMessages(t *testing.T) {
	app := &App{Name: "t", Commands: []*Command{{Name: "do", Summary: "do it", MaxArgs: 0,
		Flags: Flags{
			Int(new(int), "n", 0, ""), Int(new(int), "many", 0, ""), String(new(string), "key", "", "").Required(),
			Bool(new(bool), "quiet", "").Env("T_QUIET"), Duration(new(time.Duration), "wait", 0, ""), Choice(new(string), "when", "now", "", "now", "never"),
		},
		Run: func(context.Context, *Call) error { return nil }},
		{Name: "move", ArgsUsage: "SRC DST", MinArgs: 2, MaxArgs: 2}, {Name: "lead", ArgsUsage: "MACHINE [PORT:]TARGET…", MinArgs: 2, MaxArgs: -1},
		{Name: "group", Sub: []*Command{{Name: "two"}}}}}

	for _, c := range []struct{ args, quiet, want string }{
		{"do", "", "t: --key is missing\nhint: usage: t do [FLAGS]\n"},
		{"do --key k -n x", "", "t: -n takes a whole number, not \"x\"\nhint: usage: t do [FLAGS]\n"},
		{"do --key k --many x", "", "t: --many takes a whole number, not \"x\"\nhint: usage: t do [FLAGS]\n"},
		{"do --key k --many 99999999999999999999", "", "t: --many takes a whole number, not \"99999999999999999999\"\nhint: usage: t do [FLAGS]\n"},
		{"do --key k --wait 5", "", "t: --wait: \"5\" is not a duration such as 90s, 5m, 12h or 30d\nhint: usage: t do [FLAGS]\n"},
		{"do --key k --quiet=maybe", "", "t: --quiet takes true or false, not \"maybe\"\nhint: usage: t do [FLAGS]\n"},
		{"do --key k --when later", "", "t: --when must be one of now, never, not \"later\"\nhint: usage: t do [FLAGS]\n"},
		{"do --key k --qiet", "", "t: unknown flag --qiet\nhint: did you mean --quiet?\n      usage: t do [FLAGS]\n"},
		{"do --key k x", "", "t: unexpected argument \"x\"\nhint: usage: t do [FLAGS]\n"},
		{"dp", "", "t: t has no command \"dp\"\nhint: did you mean t do?\n      t help lists the commands\n"},
		{"help dp", "", "t: unknown command or topic \"dp\"\nhint: did you mean t help do?\n      t help lists them\n"},
		{"move a", "", "t: DST is missing\nhint: usage: t move SRC DST\n"},
		{"move", "", "t: SRC and DST are missing\nhint: usage: t move SRC DST\n"},
		{"move a b c", "", "t: unexpected argument \"c\"\nhint: usage: t move SRC DST\n"},
		{"lead m", "", "t: TARGET is missing\nhint: usage: t lead MACHINE [PORT:]TARGET…\n"},
		{"group tow", "", "t: t group has no command \"tow\"\nhint: did you mean t group two?\n      t help group lists the commands\n"},
		{"do --key k", "maybe", "t: T_QUIET takes true or false, not \"maybe\"\nhint: usage: t do [FLAGS]\n"},
	} {
		t.Setenv("T_QUIET", c.quiet)
		var out, errOut strings.Builder
		code := app.Main(append([]string{"t"}, strings.Fields(c.args)...), IO{Stdin: strings.NewReader(""), Stdout: &out, Stderr: &errOut, Getenv: os.Getenv})
		if code != fault.Usage || out.String() != "" || errOut.String() != c.want {
			t.Errorf("%s: Main: got code %d, output %q, %q; want a usage error with this case's message on stderr only",
				c.args, code, out.String(), errOut.String())
		}
	}
}

func TestChoiceFlagFromEverySource(t *testing.T) {
	for _, tt := range []struct{ arg, variable, config, want string }{
		{"", "", "", "now now"}, {"--when=never", "now", "now", "now never"}, {"", "never", "", "now never"}, {"", "", "never", "now never"},
		{"", "later", "", "t: T_WHEN must be one of now, never, not \"later\"\nhint: usage: t do [FLAGS]\n"},
		{"", "", "later", "t: configuration: when must be one of now, never, not \"later\"\n"},
	} {
		t.Setenv("T_WHEN", tt.variable)
		var when, other string
		var out, errOut strings.Builder

		app := &App{Name: "t", Commands: []*Command{
			{Name: "do", Flags: Flags{Choice(&when, "when", "now", "", "now", "never").Env("T_WHEN"), Choice(&other, "other", "now", "", "now", "never")},
				Run: func(_ context.Context, c *Call) error {
					_, err := out.WriteString(other + " " + when)
					return err
				}},
		},
			LoadConfig: func() (map[string]string, error) {
				if tt.config == "" {
					return nil, nil
				}
				return map[string]string{"when": tt.config}, nil
			}}

		app.Main(append([]string{"t", "do"}, strings.Fields(tt.arg)...), IO{Stdin: strings.NewReader(""), Stdout: &out, Stderr: &errOut, Getenv: os.Getenv})
		if got := out.String() + errOut.String(); got != tt.want {
			t.Errorf("%+v: got %q, want %q", tt, got, tt.want)
		}
	}
}

func TestMisplacedDashesAndFlagsGetHint(t *testing.T) {
	selectors := Flags{Bool(new(bool), "all", ""), String(new(string), "selector", "", "").Alias("l")}
	app := &App{Name: "t", GlobalFlags: Flags{String(new(string), "plane", "", "")}, Commands: []*Command{
		{
			Name:               "exec",
			ArgsUsage:          "M -- CMD",
			MaxArgs:            1,
			RestMode:           RestRequired,
			FlagsReplacingArgs: selectors,
			Flags:              append(JSONFlags(false), append(selectors, Bool(new(bool), "t", ""))...),
		},
		{Name: "show", MaxArgs: 1, Flags: append(JSONFlags(false), Int(new(int), "n", 0, ""))},
		{Name: "group", Sub: []*Command{{Name: "ls", Flags: JSONFlags(false)}}}}}

	const dashes = "t: `--` is missing before the command to run\nhint: "
	for line, want := range map[string]string{
		"exec box uname -a":         dashes + "t exec box -- uname -a\n",
		"exec box ls -l /tmp":       dashes + "t exec box -- ls -l /tmp\n",
		"exec -t box top":           dashes + "t exec -t box -- top\n",
		"exec --all uname -a":       dashes + "t exec --all -- uname -a\n",
		"--plane p exec -l a=b x|y": dashes + "t --plane p exec -l a=b -- sh -c 'x|y'\n",
		"exec a b -- c":             "t: unexpected argument \"b\"\nhint: usage: t exec [FLAGS] M -- CMD\n",
		"exec box -a":               "t: unknown flag -a\nhint: usage: t exec [FLAGS] M -- CMD\n",
		"--json show box":           "t: --json must come after the command\nhint: t show --json box\n",
		"-n 3 show box":             "t: -n must come after the command\nhint: t show -n 3 box\n",
		"--plane p --json group ls": "t: --json must come after the command\nhint: t --plane p group ls --json\n",
		"group --json ls":           "t: --json must come after the command\nhint: t group ls --json\n",
		"--json nothing":            "t: unknown flag --json\nhint: t help lists the commands\n",
		"--jsno show":               "t: unknown flag --jsno\nhint: t help lists the commands\n",
		"exec box uname_-a":         dashes + "t exec box -- uname -a\n",
	} {
		var out, errOut strings.Builder
		words := strings.Fields(line)
		for i := range words {
			words[i] = strings.ReplaceAll(words[i], "_", " ")
		}

		exit := app.Main(append([]string{"t"}, words...), IO{
			Stdin:  strings.NewReader(""),
			Stdout: &out,
			Stderr: &errOut,
			Getenv: func(string) string { return "" },
		})
		if exit != fault.Usage || errOut.String() != want {
			t.Errorf("%s: exit %d, %q, want %q", line, exit, errOut.String(), want)
		}
	}
}

func TestDistanceCountsTypos(t *testing.T) {
	for _, tt := range []struct {
		a, b string
		want int
	}{{"", "", 0}, {"ls", "ls", 0}, {"sl", "ls", 1}, {"sesions", "sessions", 1},
		{"exex", "exec", 1}, {"kitten", "sitting", 3}, {"", "abc", 3}, {"abc", "", 3}} {
		if got := editDistance(tt.a, tt.b); got != tt.want {
			t.Errorf("%q to %q: %d, want %d", tt.a, tt.b, got, tt.want)
		}
	}

	if near := Nearest("zzzzz", []string{"exec", "logs"}); len(near) != 0 {
		t.Errorf("Nearest: got %v, want nothing", near)
	}
}

func TestHintKeepsFurtherMachinesBeforeDashes(t *testing.T) {
	app := &App{Name: "t", LooksLikeMachineArg: func(word string) bool { return word == "mail" }, Commands: []*Command{{Name: "exec", MaxArgs: -1, RestMode: RestRequired}}}
	for _, want := range []string{"t exec db1 db2 -- hostname", "t exec db1 mail db3 -- uname -a", "t exec db1 -- mail", "t exec git1 -- git pull"} {
		var errOut strings.Builder
		app.Main(strings.Fields(strings.Replace(want, "--", "", 1)), IO{Stdout: io.Discard, Stderr: &errOut, Getenv: func(string) string { return "" }})
		if !strings.HasSuffix(errOut.String(), "hint: "+want+"\n") {
			t.Errorf("got %q, want %q", errOut.String(), want)
		}
	}
}
