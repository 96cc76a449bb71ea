package scriptfile

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
)

// interpreters are the programs whose first argument is a script.
var interpreters = []string{"sh", "bash", "dash", "zsh", "python", "python3", "perl", "ruby", "node"}

// SuggestScriptFlag prints a hint to use --script if a command failed and names a script on this workstation. It returns err.
func SuggestScriptFlag(c *command.Call, err error) error {
	sendsFiles := slices.ContainsFunc(c.TypedFlags(), func(f command.TypedFlag) bool { return f.Name == "script" || f.Name == "file" })
	if c.Strict || sendsFiles || len(c.RemoteCommand) == 0 || !mayBeMissingScript(err) {
		return err
	}

	words := c.RemoteCommand
	if len(words) > 1 && slices.Contains(interpreters, filepath.Base(words[0])) {
		words = words[1:]
	}
	if !isLocalScript(c, words[0]) {
		return err
	}

	again := c.RerunCommand(command.WithFlagValue("script", words[0]), command.WithRemoteCommand("with only the script's arguments after --", words[1:]...))
	c.Notef("hint: %s is on this workstation, and fleet did not copy it; to send it and run it:\n      %s", words[0], again)
	return err
}

// mayBeMissingScript reports whether a missing script can explain the result of a command.
func mayBeMissingScript(err error) bool {
	const exitCannotOpen, exitNotFound = 2, 127 // exit codes of dash and python, and of bash and fleet
	if exit, ok := errors.AsType[*command.SilentExit](err); ok {
		return exit.Status == exitCannotOpen || exit.Status == exitNotFound || exit.Status == fault.Partial
	}
	return err != nil && fault.Of(err).ExitStatus == fault.Partial
}

// isLocalScript reports whether a word is the path of a user's own script. It ignores paths such as /usr/bin/ldd, which
// machines have too.
func isLocalScript(c *command.Call, word string) bool {
	home := c.Getenv("HOME")
	isInHome := home != "" && strings.HasPrefix(word, home+"/")
	if filepath.IsAbs(word) && !isInHome {
		return false
	}

	if st, err := os.Stat(c.ResolvePath(word)); err != nil || !st.Mode().IsRegular() {
		return false
	}

	f, err := os.Open(c.ResolvePath(word))
	if err != nil {
		return false
	}
	defer f.Close()

	start, _ := io.ReadAll(io.LimitReader(f, 2)) // an unreadable file gets no hint, unless its name says that it is a script
	return bytes.Equal(start, []byte("#!")) || strings.HasSuffix(word, ".sh")
}
