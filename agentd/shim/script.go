package shim

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// ScriptDir is the directory, inside a session's directory, that holds the session's script while it runs.
const ScriptDir = "script"

const (
	// maxInterpreterLine is the maximum length of a #! line in bytes, as on Linux. See execve(2).
	maxInterpreterLine = 255
	maxFileName        = 255
	byteOrderMark      = "\xef\xbb\xbf"
)

func scriptPath(c *Config) string {
	return filepath.Join(c.SessionDir, ScriptDir, ScriptFileName(c.Argv[0]))
}

// ScriptFileName returns the name of the file that stores a script. The file keeps the script's name, because interpreters
// print it in their messages and some choose the language by its extension.
func ScriptFileName(given string) string {
	name := filepath.Base(given)
	namesDirectory := name == "." || name == ".." || name == "/"
	if namesDirectory || len(name) > maxFileName {
		name = "script"
	}
	return name
}

// storeScript writes the session's script, if it has one, to a file that only the account can read.
func storeScript(c *Config) error {
	if len(c.Script) == 0 {
		return nil
	}
	if err := os.Mkdir(filepath.Join(c.SessionDir, ScriptDir), 0o700); err != nil {
		return err
	}
	return os.WriteFile(scriptPath(c), c.Script, 0o700)
}

// ScriptCommand returns the program and the arguments that run a script which is stored at `path`. `given` has the
// script's name and arguments. The program is the interpreter, because the kernel refuses to execute a script on a file
// system that is mounted noexec.
func ScriptCommand(script []byte, path string, given []string, cwd string) (program string, argv []string, err error) {
	argv, err = parseShebang(script)
	if err != nil {
		return "", nil, fmt.Errorf("%s: %w", given[0], err)
	}

	program = argv[0]
	if !filepath.IsAbs(program) { // the kernel does not search PATH for an interpreter
		program = "./" + program
	}

	program, err = lookPath(program, cwd, nil)
	if errors.Is(err, exec.ErrNotFound) {
		err = fs.ErrNotExist
	}
	if err != nil {
		return "", nil, fmt.Errorf("%s: cannot run its interpreter %q: %w", given[0], argv[0], err)
	}

	argv = append(argv, path)
	return program, append(argv, given[1:]...), nil
}

// parseShebang returns the program that a script's #! line names, or /bin/sh if it names none. As on Linux, the rest
// of the line is a single argument.
func parseShebang(script []byte) ([]string, error) {
	first, _, _ := bytes.Cut(script, []byte("\n"))
	line, found := strings.CutPrefix(string(first), "#!")
	switch {
	case strings.HasPrefix(line, byteOrderMark+"#!"):
		return nil, errors.New("a byte order mark precedes the #! line: save the script as UTF-8 without one")
	case !found || strings.Trim(line, " \t") == "":
		return []string{"/bin/sh"}, nil
	case strings.Contains(line, "\r"):
		return nil, errors.New("the #! line contains a carriage return: save the script with Unix line endings")
	case strings.Contains(line, "\x00"):
		return nil, errors.New("the #! line contains a NUL byte")
	case len(first) > maxInterpreterLine:
		return nil, fmt.Errorf("the #! line is too long: %d bytes (limit %d)", len(first), maxInterpreterLine)
	}

	line = strings.Trim(line, " \t")
	end := strings.IndexAny(line, " \t")
	if end < 0 {
		return []string{line}, nil
	}

	return []string{line[:end], strings.TrimLeft(line[end:], " \t")}, nil
}
