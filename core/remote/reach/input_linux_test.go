package reach

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"testing"

	"fleet.example/fleet/core/command"
)

// TestUnsentInputChild stands for a command of fleet. It prints whether the command may start and, if so, whether it succeeds.
func TestUnsentInputChild(t *testing.T) {
	mode := os.Getenv("FLEET_TEST_INPUT_CHILD")
	if mode == "" {
		return
	}

	call := &command.Call{Stdin: os.Stdin, Strict: strings.HasSuffix(mode, "--strict")}
	if strings.HasPrefix(mode, "exec") {
		switch isIdle, err := (StdinFlags{}).RefuseUnlessIdle(call, nil); {
		case err != nil:
			fmt.Print("refused.")
		case isIdle:
			fmt.Print("passes input.")
		default:
			fmt.Print("started.")
		}
		os.Exit(0)
	}

	atEnd, err := StdinFlags{}.RefuseUnsent(call, nil)
	if err != nil {
		fmt.Print("refused.")
		os.Exit(0)
	}

	fmt.Print("started.")
	io.Copy(io.Discard, os.NewFile(3, "running"))
	if atEnd() != nil {
		fmt.Print(" failed")
	}
	os.Exit(0)
}

func TestInputIsNeverDroppedSilently(t *testing.T) {
	for _, row := range []struct {
		name, script string
		command      string // the default is run
		writesLate   bool   // the caller writes to its pipe after the command has started
		want         string
	}{
		{name: "a runner's idle pipe", script: `exec "$@"`, want: "started."},
		{name: "an idle pipe through a script", script: `"$@"; true`, want: "started."},
		{name: "a caller that writes late", script: `"$@"; true`, writesLate: true, want: "started. failed"},
		{name: "a pipeline", script: `echo data | "$@"`, want: "refused."},
		{name: "a slow pipeline", script: `cat <&3 | "$@"`, want: "refused."},
		{name: "a slow pipeline into a script", script: `cat <&3 | sh -c '"$@"; true' sh "$@"`, want: "refused."},
		{name: "an empty pipeline", script: `: | "$@"`, want: "started."},
		{name: "a file", script: `"$@" </etc/passwd`, want: "refused."},
		{name: "a loop over a file", script: `{ read -r line; "$@"; } </etc/passwd`, want: "started."},
		{name: "strict mode and an idle pipe", command: "run --strict", script: `exec "$@"`, want: "refused."},
		{name: "strict mode and an empty pipeline", command: "run --strict", script: `: | "$@"`, want: "started."},
		{name: "exec and an idle pipe", command: "exec", script: `"$@"; true`, want: "passes input."},
		{name: "strict exec and an idle pipe", command: "exec --strict", script: `"$@"; true`, want: "passes input."},
		{name: "exec and a pipeline", command: "exec", script: `echo data | "$@"`, want: "refused."},
		{name: "exec and a slow pipeline", command: "exec", script: `cat <&3 | "$@"`, want: "refused."},
		{name: "exec and an empty pipeline", command: "exec", script: `: | "$@"`, want: "started."},
		{name: "exec in a loop over a file", command: "exec", script: `{ read -r line; "$@"; } </etc/passwd`, want: "started."},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			running, finish, err := os.Pipe()
			if err != nil {
				t.Fatal(err)
			}
			defer running.Close()
			defer finish.Close()

			cmd := exec.CommandContext(t.Context(), "sh", "-c", row.script, "sh", os.Args[0], "-test.run=^TestUnsentInputChild$")
			cmd.Env = append(os.Environ(), "FLEET_TEST_INPUT_CHILD="+cmp.Or(row.command, "run"))
			cmd.ExtraFiles = []*os.File{running}
			input, _ := cmd.StdinPipe()
			output, _ := cmd.StdoutPipe()
			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}
			defer cmd.Wait()

			var got strings.Builder
			io.CopyN(&got, output, int64(len("started.")))
			if row.writesLate {
				io.WriteString(input, "data")
			}
			finish.Close()
			io.Copy(&got, output)
			if got.String() != row.want {
				t.Errorf("got %q, want %q", &got, row.want)
			}
		})
	}
}
