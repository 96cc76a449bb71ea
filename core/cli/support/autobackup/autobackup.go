// Package autobackup keeps the workstation's copy of the server's backup current, without being asked.
//
// The invariant: no command waits more than two seconds for a copy, or fails because of one. A separate process makes the copy. It
// outlives the command, never prompts or logs in, and prints nothing. The overview reports what has not arrived.
//
// Package backupcopy decides what happens to the files.
package autobackup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/backupcopy"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/mux"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/advice"
	"fleet.example/fleet/core/workstation/localstate"
)

const (
	// BackgroundFlag makes fleet backup the process that this package starts.
	BackgroundFlag = "background"
	// offFlag is the key no_backup_copy of config.toml.
	offFlag = "no-backup-copy"

	foregroundTimeout = 2 * time.Second
	// checkInterval is how often ordinary commands look for a new backup.
	checkInterval = time.Hour
	// retryInterval replaces checkInterval while a download is unfinished, or the copy predates a rotation.
	retryInterval = time.Minute
)

// OffSetting declares the setting that turns the automatic copy off, for fleet config.
func OffSetting() command.Flag { return command.Bool(new(bool), offFlag, "") }

// Keeper looks after the copy of one plane's backup. A nil Keeper does nothing.
type Keeper struct {
	Dir   backupcopy.Dir
	call  *factory.Call
	plane *localstate.Plane
	urls  []string
}

// Find returns nil unless this workstation has the plane's keys, or has started to copy without them. If the keys have moved away,
// it starts that, so that the copies continue.
func Find(c *factory.Call, p *localstate.Plane) *Keeper {
	stateDir, err := c.Factory.Dirs.State()
	if err != nil {
		return nil
	}

	k := newKeeper(c, p)
	var keysMoved bool
	k.Dir, keysMoved = backupcopy.Find(stateDir, k.urls, p.RootsMatchPin)
	if home := c.Getenv("HOME"); k.Dir == "" && filepath.IsAbs(home) {
		k.Dir = backupcopy.FindBroughtKeys(home, stateDir, k.urls, p.RootsMatchPin)
	}
	if k.Dir != "" {
		return k
	}

	k.Dir = backupcopy.Dir(p.BackupCopy().Dir)
	if k.Dir == "" && keysMoved && k.mayCopy() {
		k.createDir(context.Background()) // after a failure, the plane reports that nobody copies
	}
	if !k.Dir.Exists() {
		return nil
	}
	return k
}

func newKeeper(c *factory.Call, p *localstate.Plane) *Keeper {
	urls, _ := p.URLs() // it always has the current one
	return &Keeper{call: c, plane: p, urls: urls.Known}
}

// Start makes a workstation without the plane's keys keep copies. It changes nothing if the server sends this user none.
func Start(ctx context.Context, c *factory.Call, p *localstate.Plane, server backupcopy.Server) (*Keeper, error) {
	if err := backupcopy.CheckAvailable(ctx, server, backupcopy.Options{Notef: c.Notef}); err != nil {
		return nil, err
	}
	k := newKeeper(c, p)
	if err := k.createDir(ctx); err != nil {
		return nil, fmt.Errorf("cannot create a directory for the backups: %w", err)
	}

	if k.mayCopy() {
		c.Notef("fleet: from now on, fleet copies the server's backups to %s; to stop that, delete the directory", k.Dir)
	}
	return k, nil
}

func (k *Keeper) createDir(ctx context.Context) error {
	home := k.call.Getenv("HOME")
	if !filepath.IsAbs(home) {
		return errors.New("HOME is not an absolute path")
	}
	k.Dir = backupcopy.DirWithoutKeys(home, k.plane.URL(), k.plane.RootsPEM())
	if err := os.MkdirAll(string(k.Dir), 0o700); err != nil {
		return err
	}
	return k.plane.UpdateBackupCopy(ctx, func(b *localstate.BackupCopy) { b.Dir = string(k.Dir) })
}

func (k *Keeper) isOff() bool {
	settings, err := localstate.LoadSettings(k.call.Factory.Dirs)
	return err != nil || settings[offFlag] == "true"
}

// mayCopy leaves out tokens and jobs, which the server would refuse.
func (k *Keeper) mayCopy() bool { return k != nil && isUser(k.call) && !k.isOff() }

func isUser(c *factory.Call) bool {
	return !c.Factory.Identity.HasAutomationToken() && c.Factory.Identity.JobInvitation == nil
}

// PredatesRotation reports whether a copy has a URL or root that the machines have left.
func (k *Keeper) PredatesRotation(c backupcopy.Copy) bool { return k.hasLeft(c.PlaneURL, c.CAPin) }

func (k *Keeper) hasLeft(url, pin string) bool {
	isFormerURL := url != k.plane.URL() && slices.Contains(k.urls, url)
	isFormerRoot := pin != "" && k.plane.RootsPEM() != wire.SystemRoots && !k.plane.RootsMatchPin(pin)
	return isFormerURL || isFormerRoot
}

// Fetch copies the server's latest backup in this process. See backupcopy.Options for isAutomatic.
func (k *Keeper) Fetch(ctx context.Context, server backupcopy.Server, isAutomatic bool) (backupcopy.Copy, error) {
	return k.Dir.Fetch(ctx, server, backupcopy.Options{Automatic: isAutomatic, PredatesRotation: k.hasLeft, Notef: k.call.Notef})
}

// start returns a channel that is closed when the process has ended, or could not start.
func (k *Keeper) start() <-chan struct{} {
	ended := make(chan struct{})
	program, err := mux.FleetHostPath()
	cmd := exec.Command(program, "backup", "--"+BackgroundFlag, "--plane", k.plane.URL())
	cmd.Dir = "/"                                        // so that it does not keep the current directory in use
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // so that it outlives this terminal
	if err != nil || cmd.Start() != nil {
		close(ended)
		return ended
	}

	go func() { // it ends with that process, or with this one
		defer close(ended)
		cmd.Wait()
	}()
	return ended
}

// copyBriefly reports whether the copy continues in the background.
func (k *Keeper) copyBriefly(ctx context.Context) (continues bool) {
	k.Dir.ClaimAttempt(0, time.Now())
	select {
	case <-k.start():
		return false
	case <-ctx.Done():
	case <-time.After(foregroundTimeout):
	}
	return true
}

// CopyNow copies the server's latest backup in this process, and starts the copies if this workstation keeps none yet.
func CopyNow(ctx context.Context, c *factory.Call, p *localstate.Plane, client *planeclient.Client) (latest backupcopy.Copy, err error) {
	k := Find(c, p)
	if k == nil {
		if k, err = Start(ctx, c, p, client); err != nil {
			return latest, err
		}
	}

	if latest, err = k.Fetch(ctx, client, false); err != nil {
		return latest, err
	}
	if k.PredatesRotation(latest) {
		return latest, fault.New(fault.NotYet, "not_yet", "the server's latest backup has the plane's former URL or root").
			WithHint("to make a new one, run on the server: sudo planed setup")
	}
	return latest, nil
}

// CopyInBackground is the work of the process that this package starts.
func CopyInBackground(ctx context.Context, c *factory.Call, p *localstate.Plane, client *planeclient.Client) error {
	ReportOptOut(ctx, c, p, client, nil)
	k := Find(c, p)
	if !k.mayCopy() {
		return nil
	}
	_, err := k.Fetch(ctx, client, true)
	return err
}

// CopyIfNew copies the backup that the overview describes, unless this workstation has it.
func (k *Keeper) CopyIfNew(ctx context.Context, server *wire.BackupState) {
	if !k.mayCopy() || server == nil || server.At == nil {
		return
	}
	if server.TakenBeforeRotation || !k.Dir.HasBackupAt(server.At) {
		k.copyBriefly(ctx)
	}
}

// Facts describes the newest copy for the overview. It returns nil for a nil Keeper.
func (k *Keeper) Facts(server *wire.BackupState) *advice.BackupCopy {
	if k == nil {
		return nil
	}

	facts := &advice.BackupCopy{Dir: string(k.Dir), IsAutomatic: !k.isOff()}
	if newest, found := k.Dir.Newest(); found {
		facts.Path = newest.Path
		facts.TakenAt = newest.TakenAt
		facts.PredatesRotation = k.PredatesRotation(newest)
	}
	facts.HasServersLatest = server != nil && k.Dir.HasBackupAt(server.At)
	return facts
}

// CopyAfterRotation copies the backup that has the plane's new URL or root. It warns unless that has arrived.
func CopyAfterRotation(ctx context.Context, c *factory.Call, planeURL string) {
	p, err := c.Factory.Dirs.OpenPlane(planeURL) // the rotation has changed what the command read before
	if err != nil {
		return
	}

	k := Find(c, p)
	if k == nil {
		return
	}
	continues := k.mayCopy() && k.copyBriefly(ctx)

	newest, found := k.Dir.Newest()
	switch {
	case !found || !k.PredatesRotation(newest) || c.WantsJSON():
	case continues:
		c.Notef("fleet: copying the server's new backup to %s in the background; to wait for it, run: fleet backup", k.Dir)
	default:
		c.Notef("fleet: warning: %s has the plane's former URL or root, so restoring it would strand your machines", newest.Path)
		c.Notef("hint: to copy a new backup, run: fleet backup")
	}
}

// CopyIfDue follows a successful command, and starts a copy without waiting for it. It does nothing unless the command has
// connected to a plane.
func CopyIfDue(c *factory.Call) {
	p := c.Factory.ConnectedPlane()
	if p == nil {
		return
	}
	reportOptOutIfDue(c, p)
	k := Find(c, p)
	if !k.mayCopy() {
		return
	}

	interval := checkInterval
	if newest, _ := k.Dir.Newest(); k.Dir.IsIncomplete() || k.PredatesRotation(newest) {
		interval = retryInterval
	}
	if k.Dir.ClaimAttempt(interval, time.Now()) {
		k.start()
	}
}
