// Command terminal runs a command on a pseudo-terminal, with its own standard input as the keyboard and its standard
// output as the screen. The demo uses it because script(1) has different flags on Linux and macOS.
//
//	terminal COMMAND [ARG...]
package main

import (
	"fmt"
	"io"
	"os"
	"os/exec"

	"github.com/creack/pty"
)

func main() {
	if len(os.Args) < 2 {
		fmt.Fprintln(os.Stderr, "usage: terminal COMMAND [ARG...]")
		os.Exit(2)
	}

	cmd := exec.Command(os.Args[1], os.Args[2:]...)
	terminal, err := pty.StartWithSize(cmd, &pty.Winsize{Rows: 40, Cols: 120})
	if err != nil {
		fmt.Fprintln(os.Stderr, "terminal:", err)
		os.Exit(1)
	}

	go io.Copy(terminal, os.Stdin) // ends with this process
	io.Copy(os.Stdout, terminal)   // Linux reports the end as an error
	cmd.Wait()
	os.Exit(cmd.ProcessState.ExitCode())
}
