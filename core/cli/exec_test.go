package cli

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/agentclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/mux/quick"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/wire/frame"
)

// named is a Target that has only a name.
type named struct{ Target }

func (named) Name() string { return "web-1" }

func TestShellSyntaxWithoutShellGetsHint(t *testing.T) {
	for word, want := range map[string]string{
		"ls | wc -l": "fleet: web-1: no such program\nhint: fleet starts the command without a shell; to use one:\n      fleet exec web-1 -- sh -c 'ls | wc -l'\n",
		"lss":        "fleet: web-1: no such program\n",
	} {
		app := &command.App{Name: "fleet", Commands: []*command.Command{{Name: "exec", Max: 1, Rest: command.RestRequired, Run: func(ctx context.Context, c *command.Call) error {
			return attached(ctx, fanout.Alone(c, fanout.Machine{}), named{}, streams{}, func(context.Context, agentclient.Attachment) (*frame.ExitStatus, error) {
				var exit frame.ExitStatus
				exit.Code, exit.Error = 127, "no such program"
				return &exit, nil
			})
		}}}}
		var errOut strings.Builder
		exit := app.Main([]string{"fleet", "exec", "web-1", "--", word}, command.IO{Stdin: strings.NewReader(""), Stdout: &strings.Builder{}, Stderr: &errOut, Getenv: os.Getenv})
		if exit != 127 || errOut.String() != want {
			t.Errorf("%s: exit %d, %q", word, exit, errOut.String())
		}
	}
}

func TestParseEnv(t *testing.T) {
	env := map[string]string{"A": "before", "Z": "z"}
	if err := parseEnv(strings.NewReader("# a comment\n\nA=1\r\n B =a=b \nC="), "f", env); err != nil {
		t.Fatal(err)
	}
	if want := map[string]string{"A": "1", "B": "a=b ", "C": "", "Z": "z"}; !maps.Equal(env, want) {
		t.Errorf("%q", env)
	}
	for _, text := range []string{"A=1\nsecret", "A=1\n=secret", "A=1\ndeclare -x B=1", "A=1\n$env:B=1"} {
		err := parseEnv(strings.NewReader(text), "f", env)
		if err == nil || err.Error() != "f: line 2 is not K=V" || fault.Of(err).Exit != fault.Usage {
			t.Errorf("%q: %v", text, err)
		}
	}
}

// fleet refuses a file that is too large, because using only a part of it would give the command a different
// environment.
func TestLargeEnvFileIsRefused(t *testing.T) {
	p := newFake(t)
	file := filepath.Join(t.TempDir(), "vars")
	line := "KEY=" + strings.Repeat("x", 59) + "\n"
	for _, v := range []struct {
		text    string
		refused bool
	}{{strings.Repeat(line, 1<<14), false}, {strings.Repeat(line, 1<<14) + "\n", true}, {"A=" + strings.Repeat("x", 1<<20), true}} {
		if err := os.WriteFile(file, []byte(v.text), 0o600); err != nil {
			t.Fatal(err)
		}
		err := parseEnv(strings.NewReader(v.text), file, map[string]string{})
		if (err != nil) != v.refused {
			t.Errorf("%d bytes: %v", len(v.text), err)
		}
		if !v.refused {
			continue
		}
		if out, errOut, exit := p.run("exec", "web-1", "--env-file", file, "--", "true"); exit != 2 && exit != 255 || !strings.Contains(errOut, file+": more than 1048576 bytes") {
			t.Error(out, errOut, exit)
		}
	}
}

// FuzzEnv checks that parseEnv returns the same variables if they are written to a file and read
// again. Its errors must not contain the text of a line, because the values can be secret.
func FuzzEnv(f *testing.F) {
	for _, s := range []string{"", "A=1", "A=1\r\n#x\nB=", " A = b=c \n", "x", "=", "A=\xff\x00", "A=1\r\r\n", "\ufeffA=1"} {
		f.Add(s)
	}
	refusal := regexp.MustCompile(`^file: line \d+( is not K=V|: the text is neither UTF-8 nor UTF-16; save the file as UTF-8)$`)
	f.Fuzz(func(t *testing.T, text string) {
		env := map[string]string{}
		if err := parseEnv(strings.NewReader(text), "file", env); err != nil {
			if !refusal.MatchString(err.Error()) {
				t.Fatal(err)
			}
			return
		}
		var b strings.Builder
		for k, v := range env {
			fmt.Fprintf(&b, "\n %s=%s\r\n", k, v)
		}
		again := map[string]string{}
		if err := parseEnv(strings.NewReader(b.String()), "file", again); err != nil || !maps.Equal(env, again) {
			t.Fatalf("%q became %q: %v", env, again, err)
		}
	})
}

// timeout(1) sends its signal to the process and then to its process group, so fleet gets the
// signal twice.
func TestSignalFromTimeoutIsNoSecondInterrupt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var got chan<- os.Signal
		c := &command.Call{Signals: func(to chan<- os.Signal, _ ...os.Signal) func() { got = to; return func() {} }}
		ctx, cancel := context.WithCancelCause(t.Context())
		passed, stop := signals(c, true, cancel)
		defer stop()
		got <- syscall.SIGTERM
		got <- syscall.SIGTERM
		synctest.Wait()
		if name := <-passed; name != "TERM" || ctx.Err() != nil {
			t.Errorf("%s, %v", name, ctx.Err())
		}
		time.Sleep(quick.Twice)
		got <- syscall.SIGTERM
		synctest.Wait()
		if ctx.Err() == nil {
			t.Error("the second interrupt does not disconnect")
		}
	})
}
