package factory

import (
	"crypto/rand"
	"path/filepath"
	"slices"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/ssh/askpass"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/workstation/localstate"
)

// SSHResolver returns a resolver whose Match exec programs can use the command's terminal, if it has one.
func (f *Factory) SSHResolver() sshconfig.Resolver {
	r := localstate.SSHResolver(f.call.Getenv)
	r.Terminal = f.matchTerminal
	return r
}

// Banners says which banners the command shows for a login that it needs.
func (f *Factory) Banners() sshconfig.BannerPolicy {
	c := f.call
	isQuiet := slices.ContainsFunc(c.TypedFlags(), func(flag command.TypedFlag) bool { return flag.Name == "quiet" && flag.Value != "false" })
	onScreen := command.IsTerminal(c.Stderr)
	switch {
	case onScreen && !isQuiet:
		return sshconfig.BannersIfSlow
	case onScreen, c.HasTerminal(): // the user may be watching through a pipe
		return sshconfig.BannersIfSlowWithURL
	}
	return sshconfig.BannersIfFailed
}

// PromptMayBeVisible reports whether the last line of the terminal may be the prompt of a Match exec program.
func (f *Factory) PromptMayBeVisible() bool { return f.matchTerminal().MayShowPrompt() }

// QuestionSocket returns the socket at which the mux can put a proxy command's questions to the user, or "" if the
// command cannot prompt. The socket exists until the command ends.
func (f *Factory) QuestionSocket() (string, error) { return f.questionSocket() }

func (f *Factory) serveQuestions() (string, error) {
	if !f.Prompter.CanAskLogin() {
		return "", nil
	}
	dir, err := f.Dirs.Runtime()
	if err != nil {
		return "", err
	}

	path := filepath.Join(dir, "ask-"+rand.Text()[:12])
	stop, err := askpass.Serve(path, f.Prompter.AskLogin)
	if err != nil {
		return "", err
	}
	f.call.AtEnd(stop)
	return path, nil
}
