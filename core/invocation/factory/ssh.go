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
	r := localstate.SSHResolver(f.rootCall.Getenv)
	r.Terminal = f.matchExecTerminal
	return r
}

// BannerPolicy says which banners the command shows for a login that it needs.
func (f *Factory) BannerPolicy() sshconfig.BannerPolicy {
	c := f.rootCall
	isQuiet := slices.ContainsFunc(c.TypedFlags(), func(flag command.TypedFlag) bool { return flag.Name == "quiet" && flag.Value != "false" })
	onScreen := command.IsTerminal(c.Stderr)
	switch {
	case onScreen && !isQuiet:
		return sshconfig.BannersIfSlow
	case onScreen, c.HasControllingTerminal(): // the user may be watching through a pipe
		return sshconfig.BannersIfSlowWithURL
	}
	return sshconfig.BannersIfFailed
}

// MayBeAtMatchExecPrompt reports whether the last line of the terminal may be the prompt of a Match exec program.
func (f *Factory) MayBeAtMatchExecPrompt() bool { return f.matchExecTerminal().MayBeAtPrompt() }

// AskpassSocket returns the socket at which the mux can put a proxy command's questions to the user, or "" if the
// command cannot prompt. The socket exists until the command ends.
func (f *Factory) AskpassSocket() (string, error) { return f.askpassSocket() }

func (f *Factory) serveAskpass() (string, error) {
	if !f.Prompter.IsUserAtTerminal() {
		return "", nil
	}
	dir, err := f.Dirs.SocketDir()
	if err != nil {
		return "", err
	}

	path := filepath.Join(dir, "ask-"+rand.Text()[:12])
	stop, err := askpass.Serve(path, f.Prompter.AskProxyCommandQuestion)
	if err != nil {
		return "", err
	}
	f.rootCall.AtEnd(stop)
	return path, nil
}
