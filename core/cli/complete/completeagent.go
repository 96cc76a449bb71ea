package complete

import (
	"context"
	"errors"
	"path"
	"slices"
	"strings"

	"fleet.example/fleet/core/cli/file"
	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/reach"
)

// This file provides shell completion for values that only a machine knows. It uses only SSH connections that
// are already open. Opening a new one could wait for the user to touch a security key, run a ProxyCommand
// that opens a browser, or start an automatic update. Pressing Tab must never do that.

func completeSessions(ctx context.Context, c *factory.Call) (found []command.Candidate) {
	reach.WithAgentIfConnected(ctx, c, c.Arg(0), func(a *agentclient.Client) {
		if all, err := a.Sessions(ctx); err == nil {
			for _, s := range all.Sessions {
				found = append(found, command.Candidate{Word: s.ID, Description: s.State + " " + s.Argv0})
				isListed := slices.ContainsFunc(found, func(c command.Candidate) bool { return c.Word == s.Name })
				if s.OwnedByCaller && s.Name != "" && !isListed {
					found = append(found, command.Candidate{Word: s.Name, Description: s.State + " " + s.Argv0})
				}
			}
		}
	})

	return found
}

func completeWorkspaces(ctx context.Context, c *factory.Call) (found []command.Candidate) {
	machine := c.Arg(0)
	for _, arg := range c.Args {
		if named := file.MachineOfPath(arg); named != "" {
			machine = named
		}
	}

	reach.WithAgentIfConnected(ctx, c, machine, func(a *agentclient.Client) {
		if all, err := a.Workspaces(ctx); err == nil {
			for _, w := range all.Workspaces {
				found = append(found, command.Candidate{Word: w.Name})
			}
		}
	})

	return found
}

const (
	// maxListedBytes limits the memory used for one directory listing.
	maxListedBytes = 4 << 20
	// maxResolvedSymlinks is the largest number of matches for which symlinks are resolved. Each one costs a request.
	maxResolvedSymlinks = 2
)

// completePathsOnMachine returns the remote paths that start with the typed text. It prepends "lead" to each result.
func completePathsOnMachine(ctx context.Context, c *factory.Call, machine, lead, typed string) (found []command.Candidate) {
	dir, start := path.Split(typed)
	lead += dir
	var workDir reach.WorkDirFlags
	c.Bind(workDir.Flags())
	workspace := workDir.Workspace

	reach.WithAgentIfConnected(ctx, c, machine, func(a *agentclient.Client) {
		if workspace != "" && !path.IsAbs(dir) && !strings.HasPrefix(dir, "~/") {
			w, err := a.Workspace(ctx, workspace)
			if err != nil {
				return
			}
			dir = w.Path + "/" + dir
		}

		types, size := map[string]string{}, 0
		err := a.ListDir(ctx, dir, func(f wire.FileInfo) error {
			if matchesTypedName(string(f.Name), start) {
				types[string(f.Name)] = f.Type
				size += len(f.Name) + len(f.Type)
			}
			if size > maxListedBytes {
				return errors.New("too many names")
			}
			return nil
		})
		if err != nil {
			return // an incomplete list could make the shell insert the wrong name
		}

		for name, kind := range types {
			if kind == wire.FileSymlink && len(types) <= maxResolvedSymlinks {
				if target, err := a.Stat(ctx, dir+name, true); err == nil {
					kind = target.Type
				}
			}
			if kind == wire.FileDirectory {
				name += "/"
			}
			found = append(found, command.Candidate{Word: lead + name})
		}
	})

	return found
}
