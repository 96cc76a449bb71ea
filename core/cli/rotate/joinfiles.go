package rotate

import (
	"context"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/workstation/localstate"
	"fleet.example/fleet/core/workstation/rotation"
	"fleet.example/fleet/core/workstation/staleimages"
)

// warnOfOutdatedJoinFiles warns about the images and admissions that a rotation will make outdated, and returns all images and
// admissions that it found. Pass a call that --quiet has not silenced. A failure does not stop the rotation, which may
// be urgent.
func warnOfOutdatedJoinFiles(
	ctx context.Context,
	c *factory.Call,
	plane *localstate.Plane,
	client *planeclient.Client,
	kind string,
	opts rolloutOptions,
) staleimages.JoinFiles {
	if opts.statusOnly || opts.abort {
		return staleimages.JoinFiles{}
	}

	files, err := staleimages.FindJoinFiles(ctx, factory.TeamDeps(c, plane, ""), client)
	// Do not warn if the plane is unreachable or needs a login, because the rotation itself will report that.
	f := fault.Of(err)
	needsWarning := f != nil && f.ExitStatus != fault.Unreachable && f.ExitStatus != fault.NeedPerson
	if needsWarning && ctx.Err() == nil {
		c.Notef("fleet: warning: cannot determine which images and admissions contain the current %s: %s", rotation.DisplayName(kind), err)
	}

	ended := files.WouldBeOutdatedBy(kind)
	if len(ended.Images) > 0 {
		c.Notef(
			"fleet: warning: these images contain the current %s, and will stop working: %s\nafter the rotation, fleet prints the command to rebuild each one",
			rotation.DisplayName(kind), fanout.FoldedNamesWithCount(ended.Images))
	}

	if len(ended.Admissions) > 0 {
		c.Notef("fleet: warning: these unused admissions contain the current %s, and will stop working: %s\nafter the rotation, admit these machines again with --replace, which keeps their labels",
			rotation.DisplayName(kind), fanout.FoldedNamesWithCount(ended.Admissions))
	}

	return files
}
