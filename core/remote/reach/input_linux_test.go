package reach

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"testing"

	"fleet.example/fleet/core/command"
)

// TestUnsentInputChild stands for fleet exec. It prints whether the command may start and, if so, whether it succeeds.
func TestUnsentInputChild(t *testing.T) {
	if os.Getenv("FLEET_TEST_INPUT_CHILD") == "" {
		return
	}

	atEnd, err := StdinFlags{}.RefuseUnsent(&command.Call{Stdin: os.Stdin}, nil)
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
		writesLate   bool // the caller writes to its pipe after the command has started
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
			cmd.Env = append(os.Environ(), "FLEET_TEST_INPUT_CHILD=1")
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
