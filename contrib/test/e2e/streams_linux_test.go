//go:build integration

package e2e

import (
	"bufio"
	"context"
	"errors"
	"io"
	"os"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// unusualStreamsLoseNothing runs fleet exec on the machine "box". "how" is a flag that turns the mux on or off.
func unusualStreamsLoseNothing(t *testing.T, w *world, how string) { // R59
	nonBlockingPipesLoseNothing(t, w, how)

	for _, c := range []struct {
		name, script, stderr string
		exit                 int
	}{
		{"nohup", "-- cat 0>/dev/null", "", 0},
		{"read error", "-- cat </", "only part of its input", 255},
		{"read error, and the command fails", "-- sh -c 'cat; exit 7' </", "only part of its input", 7},
	} {
		if r := w.runScript("fleet exec " + how + " -i box " + c.script); r.exit != c.exit || !strings.Contains(r.err, c.stderr) {
			t.Errorf("%s, %s: got %s, want exit %d and %q", how, c.name, r, c.exit, c.stderr)
		}
	}
}

// blockingPipe is like os.Pipe, but Go does not touch O_NONBLOCK.
func blockingPipe(w *world) (reader, writer *os.File) {
	var ends [2]int
	w.check(syscall.Pipe2(ends[:], syscall.O_CLOEXEC))
	return os.NewFile(uintptr(ends[0]), "reader"), os.NewFile(uintptr(ends[1]), "writer")
}

func nonBlockingPipesLoseNothing(t *testing.T, w *world, how string) {
	ctx, cancel := context.WithTimeout(t.Context(), hangAfter)
	defer cancel()

	stdin, input := blockingPipe(w)
	output, stdout := blockingPipe(w)
	for _, end := range []*os.File{stdin, input, output, stdout} {
		defer end.Close()
	}

	var stderr strings.Builder
	c := w.cmd(ctx, "fleet", "exec", how, "-i", "box", "--", "sh", "-c", `read a; echo $a; read a; echo $a; read a; seq $a`)
	c.Stdin = stdin
	c.Stdout = stdout
	c.Stderr = &stderr
	w.check(c.Start())

	// Each line waits for the previous answer, so fleet finds its input empty.
	lines := bufio.NewReader(output)
	for _, line := range []string{"started\n", "paused\n"} {
		io.WriteString(input, line)
		if got, err := lines.ReadString('\n'); got != line {
			t.Fatalf("%s: got %q, error %v; want %q", how, got, err, line)
		}
		w.check(errors.Join(syscall.SetNonblock(int(stdin.Fd()), true), syscall.SetNonblock(int(stdout.Fd()), true)))
	}

	io.WriteString(input, "300000\n")
	w.poll("a full pipe", func() error {
		if n, _ := unix.Poll([]unix.PollFd{{Fd: int32(stdout.Fd()), Events: unix.POLLOUT}}, 0); n != 0 {
			return errors.New("the pipe has room")
		}
		return nil
	})
	stdout.Close()

	rest, _ := io.ReadAll(lines)
	if err := c.Wait(); err != nil || strings.Count(string(rest), "\n") != 300000 {
		t.Errorf("%s: got %d lines, error %v, %s; want 300000", how, strings.Count(string(rest), "\n"), err, &stderr)
	}
}
