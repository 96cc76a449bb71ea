package osservice

import (
	"context"
	"fmt"
	"io"
	"strings"

	"fleet.example/fleet/core/plugin/localhost"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/plugins/sdk"
)

// ImageVerb is the argument that makes fleet-plugins run ImageMain.
const ImageVerb = "prepare-image"

// ImageMain writes the files that root's agent needs outside its data directory, while a disk image is built. The
// registration at the first boot then finds them unchanged, so /etc can be read-only. It returns an exit code.
//
// It calls the service manager directly, because a chroot has neither /proc nor a place for the sockets of plugins.
func ImageMain(m sdk.ServiceManager, stderr io.Writer) int {
	if err := writeSystemFiles(context.Background(), m); err != nil {
		fmt.Fprintln(stderr, err)
		return 1
	}
	return 0
}

func writeSystemFiles(ctx context.Context, m sdk.ServiceManager) error {
	facts, err := localhost.Gather()
	if err != nil {
		return err
	}
	dirs, err := agentpath.Resolve(agentpath.Facts{Scope: agentpath.System, Account: "root"})
	if err != nil {
		return err
	}
	rendered, err := m.Render(ctx, facts, Spec(dirs, agentpath.System, "root"))
	if err != nil {
		return err
	}
	for _, f := range rendered.Files {
		if strings.HasPrefix(f.Path, dirs.Data+"/") {
			continue
		}
		if _, err := write(ctx, f); err != nil {
			return err
		}
	}
	return nil
}
