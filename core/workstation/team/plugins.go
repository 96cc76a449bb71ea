package team

import (
	"context"
	"strings"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/core/workstation/teamdir"
)

// EditPluginPins calls edit() with a writer for the current directory, unless the user's key is not an administrator's. With a nil
// function, it only checks the key.
func EditPluginPins(ctx context.Context, deps Deps, edit func(teamdir.Writer) error) error {
	if err := deps.Plane.Team().Mode().RequireUpgraded("pinning a plugin"); err != nil {
		return err
	}

	editor, err := OpenSigningEditor(ctx, deps)
	if err != nil {
		return err
	}
	defer editor.Close()

	if err := editor.requireAdminTo("pin or unpin a plugin"); err != nil || edit == nil {
		return err
	}
	if err := editor.rereadAfterWrite(ctx, edit(editor.Writer)); err != nil {
		return err
	}

	deps.remindToCommit("commit and push %s to share the change with your team", deps.Plane.Team().Dir)
	return nil
}

// revertedPluginFollowUps returns the tasks that take a thief's builds off workstations and machines. v is the team after the
// revert.
func revertedPluginFollowUps(v *teamdir.View, names []string) (tasks FollowUps) {
	if len(names) == 0 {
		return nil
	}

	onWorkstations := []string{"fleet plugin sync"}
	var updateFlags []string
	for _, name := range names {
		_, isPinned := v.PluginPin(name)
		switch goesToMachines := wire.IsMachinePluginName(name); {
		case goesToMachines && isPinned:
			updateFlags = append(updateFlags, "--downgrade-plugin", name)
		case goesToMachines:
			updateFlags = append(updateFlags, "--remove-plugin", name)
		case !isPinned: // a synced transport outlasts its pin
			onWorkstations = append(onWorkstations, printable.ShellCommand("fleet", "plugin", "rm", name))
		}
	}

	tasks.Add(FollowUpf(AccessRemains,
		"The thief may have pinned %s. Treat each workstation or job that has synced plugins since the theft as stolen too. On the others, run",
		strings.Join(names, ", ")).WithCommand(strings.Join(onWorkstations, "; ")))
	if len(updateFlags) == 0 {
		return tasks
	}

	update := printable.ShellCommand(append([]string{"fleet", "update", "--all", "--or-order"}, updateFlags...)...)
	return append(tasks,
		FollowUpf(AccessRemains, "Take the thief's plugins off the machines").WithCommand(update),
		FollowUpf(AccessRemains, "Rebuild the machines that got those plugins, and any bundle or image made since the theft. To find the machines").
			WithCommand("fleet events --since 90d | grep plugin"))
}
