package plugin

import (
	"bytes"
	"os/exec"
	"syscall"
	"testing"
)

// lateWriter accepts nothing until `ready` is closed.
type lateWriter struct {
	ready   <-chan struct{}
	written bytes.Buffer
}

func (w *lateWriter) Write(b []byte) (int, error) {
	<-w.ready
	return w.written.Write(b)
}

func TestStderrEndsWithPluginAlthoughDaemonHoldsPipe(t *testing.T) {
	const size = 40_000 // more than one read, and less than a pipe holds
	p, err := newChildProcess("old", exec.Command("/bin/sh", "-c", "printf %40000s x >&3"))
	if err != nil {
		t.Fatal(err)
	}
	log := &lateWriter{ready: p.exited}
	if err := p.pipeExtraStderr(log); err != nil {
		t.Fatal(err)
	}

	daemonsEnd, err := syscall.Dup(int(p.cmd.ExtraFiles[0].Fd()))
	if err != nil {
		t.Fatal(err)
	}
	defer syscall.Close(daemonsEnd)

	if err := p.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	p.extraStderrCopier.Wait()
	if log.written.Len() != size {
		t.Errorf("got %d bytes, want %d", log.written.Len(), size)
	}
}
