package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"time"

	"github.com/creack/pty"
)

const (
	manyStrokes = 501
	// keystrokeDelay is the delay after a keystroke. In this time, both sides finish their work on
	// the keystroke, so that the work does not slow down the next measurement.
	keystrokeDelay = 10 * time.Millisecond
)

// typist types into a program that runs a remote shell in a local terminal.
type typist struct {
	cmd *exec.Cmd
	tty *os.File
}

// b.echoes measures the time until a keystroke is echoed, alternately for ssh and fleet.
func (b *bench) echoes(ctx context.Context, file, host string, rtt time.Duration, strokes int, flags ...string) (err error) {
	var side [2]*typist
	for i, c := range []*exec.Cmd{b.cmd("ssh", "-F", file, "-tt", host), b.cmd("fleet", append([]string{"shell", "box"}, flags...)...)} {
		tty, err := pty.StartWithSize(c, &pty.Winsize{Rows: 24, Cols: 80})
		if err != nil {
			return err
		}

		p := &typist{c, tty}
		side[i] = p
		stop := context.AfterFunc(ctx, func() { c.Process.Kill() })
		defer func() {
			stop()
			err = errors.Join(err, p.leave())
		}()

		if err := p.begin(); err != nil {
			return fmt.Errorf("%s: %w", c.Args[0], err)
		}
	}

	var took [2][]time.Duration
	for n := range strokes {
		for k := range side {
			i := (n + k) % 2
			time.Sleep(keystrokeDelay)
			d, err := side[i].stroke()
			if err != nil {
				return fmt.Errorf("%s: %w", side[i].cmd.Args[0], err)
			}
			took[i] = append(took[i], d)
		}
	}

	at := fmt.Sprintf(" (round trip %v)", rtt)
	spread("echo of a keystroke, ssh over a master"+at, took[0])
	spread("echo of a keystroke, fleet shell"+at, took[1])
	return nil
}

// begin makes the remote terminal echo keystrokes without a shell, so that the line editing
// of the shell is not measured.
func (p *typist) begin() error {
	if _, err := p.tty.WriteString("exec sh -c 'echo be\"\"gun; exec cat >/dev/null'\r"); err != nil {
		return err
	}

	var seen []byte
	for buf := make([]byte, 4096); !bytes.Contains(seen, []byte("begun\r\n")); {
		n, err := p.tty.Read(buf)
		if err != nil {
			return fmt.Errorf("the remote shell did not start: %w: %s", err, seen)
		}
		seen = append(seen, buf[:n]...)
	}

	return nil
}

func (p *typist) stroke() (time.Duration, error) {
	began := time.Now()
	if _, err := p.tty.Write([]byte{'x'}); err != nil {
		return 0, err
	}
	buf := make([]byte, 16)
	n, err := p.tty.Read(buf)
	took := time.Since(began)
	if err == nil && string(buf[:n]) != "x" {
		err = fmt.Errorf("the echo of the keystroke x is %q", buf[:n])
	}
	return took, err
}

// p.leave ends the input with Ctrl-D.
func (p *typist) leave() error {
	_, err := p.tty.WriteString("\r\x04")
	drained := make(chan struct{})
	go func() {
		defer close(drained)
		for buf := make([]byte, 4096); ; {
			if _, err := p.tty.Read(buf); err != nil {
				return
			}
		}
	}()

	err = errors.Join(err, p.cmd.Wait())
	p.tty.Close()
	<-drained
	return err
}
