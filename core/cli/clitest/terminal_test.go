//go:build integration

package clitest

import (
	"fmt"
	"io"
	"regexp"
	"strings"
	"unicode/utf8"

	"github.com/creack/pty"
	"github.com/rogpeppe/go-internal/testscript"
)

const screenColumns, screenRows = 80, 24

// erased matches a status line, and the sequence that removes it.
var erased = regexp.MustCompile(`.*\r\x1b\[K`)

// cmdTerminal is the script command `terminal [-answer LINE] PROGRAM [ARG…]`. It is like exec, but the program writes to a
// terminal, and with -answer it reads that line from there. What stays on the screen becomes the script's stdout.
// Scripts do not use testscript's ttyout, which can lose the last output.
func cmdTerminal(ts *testscript.TestScript, neg bool, args []string) {
	master, tty, err := pty.Open()
	ts.Check(err)
	defer master.Close()

	ts.Check(pty.Setsize(tty, &pty.Winsize{Cols: screenColumns, Rows: screenRows}))
	script := `exec "$@" >"$0" 2>&1`
	if args[0] == "-answer" {
		_, err = fmt.Fprintln(master, args[1])
		ts.Check(err)
		script += ` <"$0"`
		args = args[2:]
	}

	read := make(chan []byte, 1)
	go func() { // this goroutine ends when the terminal is closed
		text, _ := io.ReadAll(master)
		read <- text
	}()

	err = ts.Exec("sh", append([]string{"-c", script, tty.Name()}, args...)...)
	tty.Close()
	shown := erased.ReplaceAllString(strings.ReplaceAll(string(<-read), "\r\n", "\n"), "")
	fmt.Fprint(ts.Stdout(), shown)
	if (err != nil) != neg {
		ts.Fatalf("unexpected result %v:\n%s", err, shown)
	}
}

// cmdFits is the script command `fits FILE`. It fails unless the file and the next prompt fit the screen of cmdTerminal.
func cmdFits(ts *testscript.TestScript, neg bool, args []string) {
	rows := 1
	for line := range strings.Lines(ts.ReadFile(args[0])) {
		length := utf8.RuneCountInString(strings.TrimSuffix(line, "\n"))
		rows += 1 + max(length-1, 0)/screenColumns
	}
	if (rows <= screenRows) == neg {
		ts.Fatalf("%s needs %d rows", args[0], rows)
	}
}
