package install

import (
	"cmp"
	"context"
	"slices"

	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/cli/support/planeops"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/ssh/hostkey"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/workstation/localstate"
)

// prepareSudoInstall prepares an install with --sudo before any connection is made. It returns the machines that will move from a
// personal account to root, keyed by hostAndJumpName. It finds them in the local links rather than on the host, where any
// account could plant misleading files.
func (opts *installOptions) prepareSudoInstall(ctx context.Context, e *installenv.Env, p *localstate.Plane,
	hosts []install.Options) (map[string]localstate.Link, error) {
	links := planeops.LinksOrNil(p)
	usesSudo := slices.ContainsFunc(hosts, func(o install.Options) bool { return o.Sudo })
	if !usesSudo && !slices.ContainsFunc(links, localstate.Link.UsesSudo) {
		return nil, nil
	}
	if usesSudo && opts.serviceScope == agentpath.ScopeUser {
		return nil, fault.Usagef("--sudo installs a system service, so it cannot be used with --scope user")
	}

	byServer := map[hostkey.ServerID][]localstate.Link{}
	for _, l := range links {
		if route, err := l.ResolveChain(ctx, e.SSHResolver); err == nil {
			byServer[finalServerOf(route)] = append(byServer[finalServerOf(route)], l)
		}
	}

	moves := map[string]localstate.Link{}
	for _, o := range hosts {
		route, err := e.SSHResolver.ResolveChain(ctx, o.Host, o.SSHFlags)
		if err != nil {
			continue // the install reports it
		}

		old, err := findMachineToMoveToRoot(o, route.Target.User, byServer[finalServerOf(route)])
		if err != nil {
			return nil, err
		}
		if old != nil {
			moves[hostAndJumpName(o)] = *old
		}

		if host, err := reach.SudoHostOf(e.Call, route); err == nil && o.Sudo {
			e.UnlinkedSudoHosts = append(e.UnlinkedSudoHosts, host)
		}
	}

	if !usesSudo {
		return nil, nil
	}

	// --yes does not cover a stored link, which a colleague could have changed.
	e.Call.Factory.SudoPassword.ApproveAllHosts = opts.yes && !wire.IsMachineID(opts.host)
	return moves, opts.confirmRootSigners(ctx, e.Call.Call, p, hosts[0].ReplacementSigners)
}

func finalServerOf(route *sshconfig.Chain) hostkey.ServerID {
	return ssh.HostKeyIDs(route)[len(route.Jumps)]
}

// findMachineToMoveToRoot returns the machine that an install moves to root, or nil. "links" lead to the same server, and
// "user" logs in there. It returns an error if a forgotten flag would give the server a second machine.
func findMachineToMoveToRoot(o install.Options, user string, links []localstate.Link) (*localstate.Link, error) {
	root := slices.IndexFunc(links, localstate.Link.UsesSudo)
	personal := slices.DeleteFunc(slices.Clone(links), func(l localstate.Link) bool { return l.Account == "root" })
	own := slices.IndexFunc(personal, func(l localstate.Link) bool { return l.Account == user })
	if !o.Sudo {
		hasOnlyRootMachine := root >= 0 && own < 0
		if !hasOnlyRootMachine || user == "root" || o.Scope != "" {
			return nil, nil
		}
		return nil, fault.New(fault.Refused, wire.CodeConflict, "%s already runs an agent as root (machine %s)", o.Host, links[root].MachineName).
			WithHint("add --sudo, or use --scope user to install a second machine in your own account")
	}

	name := o.MachineName
	if name == "" && root >= 0 {
		name = links[root].MachineName
	}

	old := slices.IndexFunc(personal, func(l localstate.Link) bool { return l.MachineName == cmp.Or(name, o.Host) })
	if old < 0 && name == "" {
		old = own
	}

	switch {
	case old >= 0 && o.MoveFromOtherPlane:
		return &personal[old], nil
	case old >= 0:
		return nil, fault.New(fault.Refused, wire.CodeConflict,
			"host %s is already installed as machine %s under account %s", o.Host, personal[old].MachineName, personal[old].Account).
			WithHint("add --replace to move it to root, or choose another name for the root agent")
	case o.MoveFromOtherPlane && root < 0 && len(personal) > 0:
		return nil, fault.New(fault.Refused, wire.CodeConflict, "cannot determine which machine at %s to move to root", o.Host).
			WithHint("specify the machine, for example with --name %s, or omit --replace", command.Quote(personal[0].MachineName))
	}

	return nil, nil
}

// shouldSendReleases reports whether the installed machine should get the team's releases immediately. A machine that moved
// to root does not, because scripts written for a personal account would now run as root.
func shouldSendReleases(o install.Options) bool { return !o.Sudo || !o.MoveFromOtherPlane }

// confirmRootSigners names the keys whose orders will run as root, and asks at a terminal. "keys" are those of --signers.
func (opts *installOptions) confirmRootSigners(ctx context.Context, c *command.Call, p *localstate.Plane, keys []wire.Signer) error {
	skipsPrompt := opts.yes || !c.Interactive()
	if opts.quiet && skipsPrompt && !opts.replace { // with --replace, the note about releases is a warning
		return nil
	}

	if len(keys) == 0 {
		if p.Team() != nil {
			list, err := p.MemberLists().FlatListForNewMachine()
			if err != nil {
				return err
			}
			keys = slices.Clone(list.Signers)
		}
		own := wire.Signer{Fingerprint: p.Login().KeyFingerprint(), Comment: p.Login().Person()}
		if own.Fingerprint != "" && !slices.ContainsFunc(keys, func(k wire.Signer) bool { return k.Fingerprint == own.Fingerprint }) {
			keys = append(keys, own)
		}
	}

	if len(keys) > 0 {
		c.Notef("Orders signed with these keys, or with keys added later, will run as root regardless of sudoers:")
	}

	for _, key := range keys {
		if key.Limits == nil || !key.Limits.ViewOnly {
			c.Notef("  %s  %s (%s)", key.Fingerprint, key.Comment, key.Kind())
		}
	}

	if opts.replace && p.Team() != nil {
		c.Notef("This command does not send releases. To see what would run as root: fleet release sync --dry-run")
	}

	return c.ConfirmIfInteractive(ctx, opts.yes || opts.fanoutPace.DryRun, "Install the agent as root (yes/no)? ")
}
