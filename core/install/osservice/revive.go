package osservice

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/text/printable"
	"fleet.example/fleet/plugins/crontab"
	"fleet.example/fleet/plugins/logind"
	"fleet.example/fleet/plugins/sdk"
)

// Two ordinary events leave a systemd user unit down until the account's next login or longer. A memory shortage kills the account's
// service manager, which nothing starts again. And a manager that starts before the home directory is mounted never reads the unit.
// cron is the only program outside the manager that can repair both without root.
//
// The invariant: the crontab line overrides no decision. It acts only while the account lingers and the unit is enabled, and only on a
// manager that has failed or has never tried to start the unit. fleet adds the line once, so deleting it is a decision too.
//
// If cron or polkit is missing, the agent stays down until the next login, or after a late mount, until fleet start. A dead manager also
// stays down while the account has a session, such as a detached tmux, until that ends or someone logs in. Like any cron job, the line
// waits while a hard-mounted home does not respond, so its runs add up until then.

// reviveCommand is the format of the line's command, with the account's name and ID, and the unit. Enabling lingering again starts
// the manager, unless the account has a session. The command exits with 0 if it has nothing to repair, because some cron daemons
// mail every failure. It needs neither SHELL nor HOME, which a crontab can set.
const reviveCommand = reviveShell + `'exec >/dev/null 2>&1; ` +
	`test -e /var/lib/systemd/linger/$1 -a -L ~%[1]s/.config/systemd/user/default.target.wants/$3 || exit 0; ` +
	`systemctl -q is-failed user@$2.service && exec loginctl enable-linger $2; export XDG_RUNTIME_DIR=/run/user/$2; ` +
	`test "$(systemctl --user show --value -p ConditionTimestampMonotonic $3)" = 0 || exit 0; ` +
	`systemctl --user daemon-reload && systemctl --user start $3' sh %[1]s %[2]d %[3]s`

const reviveShell = " /bin/sh -c "

// reviveMarkerFile is in agentpath.ServiceDir. It exists once the line has been added.
const reviveMarkerFile = "revive.added"

// ReviveNote tells the user what AddReviveLine has done.
const ReviveNote = "added a crontab line that restarts the agent if the account's service manager dies"

// reviveTag stays the same if the service gets another manager or name.
func reviveTag(rec *wire.ServiceRecord) string { return " # fleet:revive:" + path.Base(rec.DataDir) }

// AddReviveLine adds the crontab line for a systemd user unit, or updates the command of a line that was added before. The agent
// works without the line, so an account that cannot have a crontab is no error.
func AddReviveLine(ctx context.Context, h sdk.Host, rec *wire.ServiceRecord) (added bool, err error) {
	needsQuotes := func(word string) bool { return printable.ShellCommand(word) != word || strings.Contains(word, "%") }
	isUserUnit := rec.Manager == Systemd && rec.InstallScope == agentpath.ScopeUser
	if !isUserUnit || slices.ContainsFunc([]string{rec.Account, rec.Unit, path.Base(rec.DataDir)}, needsQuotes) {
		return false, nil
	}

	facts, err := h.Facts(ctx)
	if err != nil {
		return false, err
	}
	command := fmt.Sprintf(reviveCommand, rec.Account, facts.UID, rec.Unit) + reviveTag(rec)

	marker := path.Join(rec.DataDir, agentpath.ServiceDir, reviveMarkerFile)
	if wasAdded, err := sdk.Exists(ctx, h, marker); err != nil {
		return false, err
	} else if wasAdded {
		return false, ignoreUnsupported(updateReviveCommand(ctx, h, reviveTag(rec), command))
	}

	if lingers, _ := logind.Lingers(ctx, h, rec.Account); !lingers && logind.HomeNeedsLogin(ctx, h) {
		return false, nil
	}

	if err := crontab.SetLine(ctx, h, reviveTag(rec), "*/5 * * * *"+command); err != nil {
		return false, ignoreUnsupported(err)
	}

	r, err := h.Run(ctx, sdk.Command{Argv: []string{"/bin/sh", "-c", `umask 077 && mkdir -p "${1%/*}" && : >"$1"`, "sh", marker}})
	if err == nil && r.Exit != 0 {
		err = fmt.Errorf("cannot create %s: %s", marker, crontab.DescribeFailure(r))
	}
	return true, err
}

// updateReviveCommand keeps what precedes the command, because the user may have changed the schedule or commented the line out.
func updateReviveCommand(ctx context.Context, h sdk.Host, tag, command string) error {
	lines, err := crontab.Read(ctx, h)
	for _, line := range lines {
		schedule, _, found := strings.Cut(line, reviveShell)
		if found && strings.HasSuffix(line, tag) && line != schedule+command {
			return crontab.SetLine(ctx, h, tag, schedule+command)
		}
	}
	return err
}

// RemoveReviveLine undoes AddReviveLine. A line that stays behind does nothing, because the unit is no longer enabled.
func RemoveReviveLine(ctx context.Context, h sdk.Host, rec *wire.ServiceRecord) error {
	if rec.InstallScope != agentpath.ScopeUser {
		return nil
	}
	return ignoreUnsupported(crontab.SetLine(ctx, h, reviveTag(rec), ""))
}

func ignoreUnsupported(err error) error {
	if errors.Is(err, sdk.ErrUnsupported) {
		return nil
	}
	return err
}
