package cli

import (
	"context"
	"os"
	"path/filepath"
	"syscall"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/agentd/activitylog"
	"fleet.example/fleet/agentd/logfile"
	"fleet.example/fleet/agentd/signers"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/text/printable"
)

// actorContextAndRecorder returns the activity record, and a context with the person who runs this command. These commands
// write the record themselves, because they also work while the agent does not run.
func actorContextAndRecorder(ctx context.Context, c *command.Call, d agentpath.Dirs) (context.Context, *activitylog.Recorder) {
	var dir syscall.Stat_t
	if syscall.Stat(d.Data, &dir) != nil || int(dir.Uid) != os.Geteuid() {
		return ctx, nil // the agent could not write a file that root has created
	}

	by := actorOf(c)
	switch {
	case by.Name == "":
		by = wire.Actor{}
	case os.Geteuid() != 0: // as at the agent, only root can state that a name comes from sudo
		by.NameSource = wire.SourceClaimed
	}

	return activitylog.WithActor(ctx, by), activitylog.NewRecorder(d.Data, agentLogger(d))
}

// agentLogger returns a logger that appends to the agent's log.
func agentLogger(d agentpath.Dirs) hclog.Logger {
	return hclog.New(&hclog.LoggerOptions{Name: "agentd", Output: printable.NewWriter(logfile.Open(filepath.Join(d.Data, agentpath.LogFile)))})
}

// trackSignerChanges returns the function that records and announces what has happened to the signers since this call.
func trackSignerChanges(ctx context.Context, c *command.Call, d agentpath.Dirs) (done func()) {
	before, _ := signers.ListReadable(d.Data) // the change reports a damaged file
	return func() {
		after, _ := signers.ListReadable(d.Data)
		acting, record := actorContextAndRecorder(ctx, c, d)
		record.AddSignerChanges(acting, before, after)
		requestSignerReport(ctx, d)
	}
}
