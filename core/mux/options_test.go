package mux

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/creack/pty"

	"fleet.example/fleet/contrib/test/programs"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/cmdflags"
	"fleet.example/fleet/core/invocation/factory"
)

// The shared mux updates agents in the background, which a cron job has not asked for.
func TestOnlyCommandWithTerminalStartsSharedMux(t *testing.T) { // R4
	const childVariable = "FLEET_TEST_PRINT_OPTIONS"
	if os.Getenv(childVariable) != "" {
		printOptions(t)
		return
	}

	master, tty, err := pty.Open()
	if err != nil {
		t.Fatal(err)
	}
	defer master.Close()
	defer tty.Close()

	self, err := os.ReadFile(os.Args[0])
	program := t.TempDir() + "/fleet-host" // OptionsOf looks for it
	if err = errors.Join(err, programs.WriteExecutable(program, self)); err != nil {
		t.Fatal(err)
	}

	for _, hasTerminal := range []bool{false, true} {
		child := exec.CommandContext(t.Context(), program, "-test.run=^"+t.Name()+"$")
		child.Env = append(os.Environ(), childVariable+"=1")
		child.Stdin = tty
		child.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: hasTerminal}
		out, err := child.CombinedOutput()
		if want := fmt.Sprintln("shared:", hasTerminal, "script:", !hasTerminal); err != nil || !strings.Contains(string(out), want) {
			t.Errorf("got %q (%v), want %q", out, err, want)
		}
	}
}

func printOptions(t *testing.T) {
	env := map[string]string{"HOME": t.TempDir(), "XDG_RUNTIME_DIR": t.TempDir()}
	if err := os.Chmod(env["XDG_RUNTIME_DIR"], 0o700); err != nil {
		t.Fatal(err)
	}

	run := factory.AdaptRun(func(_ context.Context, c *factory.Call) error {
		o, err := OptionsOf(c)
		fmt.Println("shared:", o.MayStartShared, "script:", o.ScriptLink != "")
		return err
	})
	app := command.App{Name: "fleet", GlobalFlags: cmdflags.CommonFlags(), Commands: []*command.Command{{Name: "exec", Run: run}}}
	streams := command.IO{Stdout: os.Stdout, Stderr: os.Stderr, Getenv: func(name string) string { return env[name] }}
	if exit := app.Main([]string{"fleet", "exec"}, streams); exit != 0 {
		t.Errorf("got exit code %d", exit)
	}
}
