package hostshell

import (
	"errors"
	"io"
	"strconv"
	"strings"
	"time"
)

// Script is a POSIX sh script to run on the host.
type Script struct {
	Body string
	Args []string // $1, $2, …
	// InlineStdin is the script's standard input, at most MaxInlineStdin bytes. The script starts only after the host has
	// received all of it, so the script never sees truncated input. Use Stdin for secrets: with some shells,
	// InlineStdin is visible to other accounts in the process list.
	InlineStdin []byte
	Stdin       io.Reader // used instead of InlineStdin if it is not nil; has no length limit
	// StdinSize is the length of Stdin in bytes. It is required if the server allows only one session at a
	// time.
	StdinSize int64
	// MaxStdout is how many bytes of standard output are kept. 0 means 1 MiB.
	MaxStdout int64
	// Timeout limits the whole run. 0 means two minutes.
	Timeout time.Duration
}

// Result is the result of a script.
type Result struct {
	Stdout          []byte
	StderrTail      string // the last 8 KiB
	ExitCode        int
	StdoutTruncated bool // standard output was longer than MaxStdout
}

// Limits of a script.
const (
	DefaultMaxStdout = 1 << 20
	MaxStderr        = 8 << 10
	DefaultTimeout   = 2 * time.Minute

	// MaxInlineStdin is the maximum length of Script.InlineStdin, in bytes.
	MaxInlineStdin = 64 << 10
)

// StdoutOrError returns the standard output of a script, or an error unless the script has succeeded.
func StdoutOrError(r *Result, err error) ([]byte, error) {
	if err != nil {
		return nil, err
	}
	if r.ExitCode != 0 {
		return nil, r.Err()
	}
	return r.Stdout, nil
}

// Err returns nil if the script exited with status 0. Otherwise it returns an error that quotes the last line
// of standard error.
func (r *Result) Err() error {
	text := strings.TrimSpace(r.StderrTail)
	if _, lastLine, found := strings.CutLast(text, "\n"); found {
		text = strings.TrimSpace(lastLine)
	}
	if text == "" {
		text = "exit status " + strconv.Itoa(r.ExitCode)
	}
	return errors.New(text)
}

// SignalTraps makes a script run its EXIT trap when the connection is lost. Otherwise the script's next write
// would kill the shell and leave temporary files behind.
const SignalTraps = "trap 'exit 129' HUP; trap 'exit 141' PIPE; trap 'exit 143' TERM\n"

// Quote quotes a word for POSIX sh.
func Quote(s string) string { return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'" }

// CommandLine joins words into a shell command for a hint, quoting them where necessary.
func CommandLine(words []string) string {
	out := make([]string, len(words))
	for i, w := range words {
		expands := len(w) > 1 && w[0] == '=' // zsh turns =ls into /bin/ls
		if out[i] = w; w == "" || expands || strings.ContainsFunc(w, func(r rune) bool {
			letter := (r >= 'a' && r <= 'z') || (r >= 'A' && r <= 'Z')
			digit := r >= '0' && r <= '9'
			return !letter && !digit && !strings.ContainsRune("@%+=:,./-_", r)
		}) {
			out[i] = Quote(w)
		}
	}
	return strings.Join(out, " ")
}
