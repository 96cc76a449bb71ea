package cli

import (
	"context"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"fleet.example/fleet/agentd/enroll"
	"fleet.example/fleet/agentd/stopfile"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
)

type updateOptions struct {
	artifactSigningKey    string
	noDowngrade           bool
	skipSessionWait       bool
	overwriteServiceFiles bool
	requiredUptime        time.Duration
	allowedPluginLosses   artifact.AllowedPluginLosses
}

func updateCommand() *command.Command {
	var opts updateOptions
	return &command.Command{Name: "update", ArgsUsage: "BUNDLE", MinArgs: 1, MaxArgs: 1, Summary: "update the agent from a file on this machine",
		Help: `BUNDLE is a file from fleet artifact bundle, or an artifact's manifest (.json).
The artifact must be signed with a key that this machine already trusts. The command
does not run the bundle's script, and does not change the plane or any signers.

If the new version does not check in, the machine rolls back to the previous one. An older
bundle installs the older version. The command rejects a bundle if one of this machine's
plugins is missing from it or has an older version there.

While sessions are running, the update is deferred (exit code 8). The command can run as an
order; its own session does not count. With --now, no session defers the update, and the command
waits up to 30 minutes for other orders and workspace scripts.`,
		Flags: command.JSONFlags(false).With(
			command.String(&opts.artifactSigningKey, "signed-by", "", "trust the public `KEY` for this update, instead of the keys that the machine trusts"),
			command.Bool(&opts.skipSessionWait, "now", "do not wait for sessions; they keep running"),
			command.Bool(&opts.noDowngrade, "no-downgrade", "reject a version that is older than the running one"),
			command.Strings(&opts.allowedPluginLosses.Remove, "remove-plugin", "accept a bundle without the plugin `KIND-NAME`"),
			command.Strings(&opts.allowedPluginLosses.Downgrade, "downgrade-plugin", "accept an older version of the plugin `KIND-NAME`; with @VERSION, only in place of that version"),
			command.Bool(&opts.overwriteServiceFiles, "overwrite-service-files", "replace edited service files, and keep a backup"),
			command.Duration(&opts.requiredUptime, "stay-up", 0, "roll back unless the new version keeps running for `D`")),
		Run: withExistingInstallation(opts.run)}
}

func (opts *updateOptions) run(ctx context.Context, c *command.Call, d agentpath.Dirs) error {
	if err := opts.allowedPluginLosses.CheckNames(); err != nil {
		return err
	}
	args := append(opts.allowedPluginLosses.UpdateFlags(), "--artifact-signers", filepath.Join(d.Data, enroll.ArtifactSignersFile),
		"--overwrite-service-files="+strconv.FormatBool(opts.overwriteServiceFiles),
		"--signed-by", opts.artifactSigningKey, "--no-downgrade="+strconv.FormatBool(opts.noDowngrade),
		"--stay-up", opts.requiredUptime.String(), "update", c.Arg(0))
	if opts.skipSessionWait {
		args = slices.Insert(args, 0, "--now")
	}

	doc, err := runMaintenanceHelper(ctx, c, d, args...)
	return c.PrintResult(doc, err, func() error {
		words := "updated to"
		if !slices.ContainsFunc(doc.Steps, func(s wire.InstallStep) bool { return s.Name == "restart" }) {
			words = "already runs"
		}
		_, err := c.Stdout.Println(words, artifact.Contents{AgentVersion: doc.Artifact.Version, Plugins: doc.Artifact.Plugins}.String())
		return err
	})
}

func (e *enrollment) installedContents() artifact.Contents {
	return artifact.ReadContents(filepath.Join(e.dirs.Data, agentpath.CurrentLink))
}

// isBundleNewer reports whether the bundle has a newer agent, or the same agent with more or newer plugins.
func (e *enrollment) isBundleNewer(b *enroll.Bundle) bool {
	has, offered := e.installedContents(), artifact.ReadContents(b.Dir)
	if has.AgentVersion != offered.AgentVersion {
		return artifact.IsNewerVersion(offered.AgentVersion, has.AgentVersion)
	}
	return len(has.Changes(offered)) > 0 && has.CheckPluginsKept(offered, "", artifact.AllowedPluginLosses{}) == nil
}

// updateIfOlder updates the installed agent if its service is registered and bundle b is newer.
func (e *enrollment) updateIfOlder(ctx context.Context, b *enroll.Bundle) error {
	if !e.isRegistered() || !e.isBundleNewer(b) {
		return nil
	}
	err := e.updateToBundle(ctx, b)
	if fault.CodeOf(err) == "stopped" && !stopfile.StopLatch(e.dirs).IsSet() {
		return nil // the service is disabled: startBestVersion enables and updates it
	}
	return err
}

// installBundle installs the bundle's files by calling Bundle.Install. However, an admitted machine that already has a
// newer, intact version keeps that version and its artifact signers, because an old bundle may contain outdated
// keys.
//
// A user signed a version with plugins, and that key is missing from a colleague's bundle. Bundle.Install would replace such a
// version as untrusted, so here it only needs to be unaltered (R4).
func (e *enrollment) installBundle(b *enroll.Bundle, admitted bool) error {
	has := e.installedContents()
	loss := has.CheckPluginsKept(artifact.ReadContents(b.Dir), "", artifact.AllowedPluginLosses{})
	isNewerInstallation := len(has.Plugins) > 0 && artifact.IsNewerVersion(has.AgentVersion, b.Version())
	better := loss != nil || isNewerInstallation
	if better && enroll.IsCurrentUnaltered(e.dirs.Data) {
		return b.CopyToVersionDir(e.dirs.Data)
	}
	if loss != nil {
		return loss
	}

	if admitted && artifact.IsNewerVersion(enroll.CurrentVersion(e.dirs.Data), b.Version()) && enroll.IsCurrentSignedAndIntact(e.dirs.Data) {
		return b.CopyToVersionDir(e.dirs.Data)
	}

	return b.Install(e.dirs.Data, e.artifactSigners)
}

// updateToBundle switches the agent to the version in b, in the same way as `agentd update`.
func (e *enrollment) updateToBundle(ctx context.Context, b *enroll.Bundle) error {
	if err := b.CopyForUpdate(e.dirs.Data); err != nil {
		return err
	}

	dir := artifact.VersionDir(e.dirs.Data, b.ArtifactID)
	switchVersion := func() error {
		_, err := runMaintenanceHelperIn(ctx, e.Call, e.dirs, dir, "--artifact-signers", e.artifactSignersPath(),
			"switch", filepath.Join(dir, artifact.ManifestFile))
		if fault.CodeOf(err) == wire.CodeProbeFailed { // the new version runs, and the machine must still join
			e.Call.Notef("warning: %s", fault.Of(err).Msg)
			return nil
		}
		return err
	}

	if err := e.lock.releaseDuring(ctx, e.noteLockWait, switchVersion); err != nil {
		return err
	}

	e.resultDoc.UpdatedToVersion = b.Version()
	return nil
}
