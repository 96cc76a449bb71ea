package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"fleet.example/fleet/agentd/account"
	"fleet.example/fleet/agentd/authorizedkeys"
	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/agentd/order"
	"fleet.example/fleet/agentd/stopfile"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/signerfile"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
)

// Only a running agent can tell the plane how an order ended. An uninstall that runs as an order
// therefore has two parts:
//
//  1. The order checks everything that can prevent the uninstall, drains the machine so that no new work
//     starts, starts the second part as a separate process, and ends.
//  2. The second part waits until the plane has the result of the order. It then checks again and removes the
//     installation. If the removal fails, the second part undrains the machine and logs the error code.
//
// The drain is not kept on disk. A drained machine runs no orders, so a power failure between the
// two parts would otherwise leave the machine unreachable.

// orderReportTimeout is how long `agentd finish-uninstall` waits until the plane has the result of the uninstall
// order.
const orderReportTimeout = 5 * time.Minute

type uninstallOptions struct {
	acceptLostWork   bool
	undrainOnFailure bool // only finish-uninstall has this flag
}

func (opts *uninstallOptions) lostWorkFlag() command.Flag {
	return command.Bool(&opts.acceptLostWork, "accept-lost-work", "uninstall even if workspaces and running sessions are lost")
}

// lostWorkArg returns the argument that passes --accept-lost-work on to another program.
func (opts *uninstallOptions) lostWorkArg() string {
	return "--accept-lost-work=" + strconv.FormatBool(opts.acceptLostWork)
}

func uninstallCommand() *command.Command {
	var opts uninstallOptions
	return &command.Command{Name: "uninstall", Summary: "remove the agent, its service and its files from this machine",
		Help: `The command fails if the machine has workspaces or running sessions. With
--accept-lost-work, it deletes the workspaces and their contents, as fleet
uninstall does.

A machine cannot delete its own record at the plane. Run fleet delete afterwards.

The command can run as an order. In that case, the agent reports the order's result
before it is removed.`,
		Flags: append(command.JSONFlags(false), opts.lostWorkFlag()), Run: withExistingInstallation(opts.uninstall)}
}

func finishUninstallCommand() *command.Command {
	var opts uninstallOptions
	return &command.Command{Name: "finish-uninstall", Hidden: true, Summary: "finish an uninstall that an order started, once the plane has the order's result",
		Flags: command.Flags{opts.lostWorkFlag(), command.Bool(&opts.undrainOnFailure, "undrain", "accept new sessions again if the uninstall fails")},
		Run:   withExistingInstallation(opts.finishUninstall)}
}

func (opts *uninstallOptions) uninstall(ctx context.Context, c *command.Call, d agentpath.Dirs) error {
	machine := credential.Open(credential.Dir(d.Data)).MachineID()
	action, words := "uninstall", "uninstalled"
	asOrder := isOrderUnreported(d, c.Getenv(sessionEnv))
	if asOrder {
		action, words = "check-uninstall", "the agent will be uninstalled when this order finishes"
		if err := removeOrderLeftovers(d); err != nil { // later, nobody would hear that the removal has failed
			return err
		}
	}

	doc, err := runMaintenanceHelper(ctx, c, d, opts.lostWorkArg(), action)
	if err == nil && asOrder {
		err = opts.drainAndSpawnUninstall(ctx, d)
	}

	return c.PrintResult(doc, err, func() error {
		c.Stdout.Println(words)
		printRemainingTeamKeys(c, authorizedkeys.Path(account.Current(ctx).Home))
		if machine != "" && !asOrder { // the sender of an order deletes the machine
			c.Notef("unless this disk is a copy of a machine that is still running, delete the machine at the plane from your workstation: fleet delete %s",
				machine)
		}
		return nil
	})
}

// drainAndSpawnUninstall drains the machine and starts `agentd finish-uninstall` as a separate process.
func (opts *uninstallOptions) drainAndSpawnUninstall(ctx context.Context, d agentpath.Dirs) error {
	self, err := os.Executable()
	if err != nil {
		return fmt.Errorf("cannot find this program: %w", err)
	}

	drain := stopfile.DrainLatch(d)
	ownDrain := !drain.IsSet() // do not touch a drain that a person started
	if ownDrain {
		if err := postToAgent(ctx, d.Runtime, wire.PathDrain); err != nil {
			return err
		}
		drain.Clear()
	}

	cmd := exec.Command(self, "finish-uninstall", opts.lostWorkArg(), "--undrain="+strconv.FormatBool(ownDrain), "--data", d.Data, "--runtime", d.Runtime)
	cmd.Dir, cmd.SysProcAttr = "/", &syscall.SysProcAttr{Setsid: true}
	if err = cmd.Start(); err != nil && ownDrain {
		err = errors.Join(err, postToAgent(ctx, d.Runtime, wire.PathUndrain))
	}

	return err
}

func (opts *uninstallOptions) finishUninstall(ctx context.Context, c *command.Call, d agentpath.Dirs) error {
	wait, cancel := context.WithTimeout(ctx, orderReportTimeout)
	defer cancel()

	for wait.Err() == nil && isOrderUnreported(d, c.Getenv(sessionEnv)) {
		select {
		case <-wait.Done():
		case <-time.After(250 * time.Millisecond):
		}
	}

	_, err := runMaintenanceHelper(ctx, c, d, opts.lostWorkArg(), "uninstall")
	if _, gone := os.Lstat(d.Data); err == nil || gone != nil {
		return err
	}

	log := agentLogger(d)
	log.Error("cannot uninstall the agent as an order requested", "code", fault.Of(err).Code) // log only the code, because the message can contain paths (R39)
	if opts.undrainOnFailure {
		err = errors.Join(err, postToAgent(context.WithoutCancel(ctx), d.Runtime, wire.PathUndrain))
	}

	return err
}

// isOrderUnreported reports whether the session belongs to an order whose result has not reached the
// plane yet.
func isOrderUnreported(d agentpath.Dirs, session string) bool {
	j, _, err := order.Open(readOnlyJournal{order.DiskFile(filepath.Join(d.Data, agentpath.OrderJournalFile))})
	if err != nil {
		return false
	}
	for _, e := range j.RunningOrUnconfirmed() {
		if e.SessionID == session {
			return true
		}
	}
	return false
}

// readOnlyJournal keeps order.Open from replacing a missing or damaged journal.
type readOnlyJournal struct{ order.DiskFile }

func (readOnlyJournal) Create([]byte) error  { return errors.ErrUnsupported }
func (readOnlyJournal) Replace([]byte) error { return errors.ErrUnsupported }

// printRemainingTeamKeys names the keys that fleet has written into an authorized_keys file. They outlast the agent.
func printRemainingTeamKeys(c *command.Call, file string) {
	content, _ := artifact.ReadFileLimited(file, maxKeyFile) // most machines have no such keys
	if _, names := signerfile.StripTeamAuthorizedKeys(string(content), nil); len(names) > 0 {
		c.Notef("warning: %s still contains the keys of %s; to remove them, delete the fleet team block from that file", file, strings.Join(names, ", "))
	}
}
