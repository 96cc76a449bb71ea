package mux

import (
	"bufio"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

// startFakeMux starts a shell with the command line of a mux, and a child in place of a plugin. It returns their IDs.
func startFakeMux(t *testing.T, flag string) (mux, plugin string) {
	cmd := exec.Command("bash", "mux", "serve", flag, "socket") // BusyBox's sh would reject another name
	cmd.Args[0], cmd.Dir = "fleet-host", t.TempDir()
	if err := os.WriteFile(filepath.Join(cmd.Dir, "mux"), []byte("sh -c 'echo $$; exec cat'; exit\n"), 0o600); err != nil {
		t.Fatal(err)
	}

	input, _ := cmd.StdinPipe() // the two calls fail only if Start does
	output, _ := cmd.StdoutPipe()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		input.Close()
		cmd.Wait()
	})

	line, err := bufio.NewReader(output).ReadString('\n')
	if err != nil {
		t.Fatal(err)
	}
	return strconv.Itoa(cmd.Process.Pid), strings.TrimSpace(line)
}

func TestServiceHasEndedOnlyIfNothingButMuxesIsLeft(t *testing.T) { // R32
	first, plugin := startFakeMux(t, "--script")
	second, _ := startFakeMux(t, "--script")
	shared, _ := startFakeMux(t, "--shared")
	script := strconv.Itoa(os.Getpid())

	for _, row := range []struct {
		name string
		pids []string
		want bool
	}{
		{"the wrong cgroup", nil, false},
		{"one mux", []string{first}, true},
		{"two muxes and a plugin", []string{first, plugin, second}, true},
		{"the script pauses", []string{first, script}, false},
		{"the script has run fleet mux start", []string{first, shared}, false},
		{"a process of another PID namespace", []string{first, "0"}, false},
		{"a process that may have forked before it exited", []string{first, "99999999"}, false},
	} {
		t.Run(row.name, func(t *testing.T) {
			dir := t.TempDir()
			if err := os.WriteFile(filepath.Join(dir, "cgroup.procs"), []byte(strings.Join(row.pids, "\n")), 0o600); err != nil {
				t.Fatal(err)
			}
			if got := hasOnlyScriptMuxes(dir); got != row.want {
				t.Errorf("got %t, want %t", got, row.want)
			}
		})
	}

	if hasOnlyScriptMuxes(t.TempDir()) {
		t.Error("an unreadable cgroup counts as ended")
	}
}
