package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/user"
	"strconv"
	"strings"
	"syscall"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/planed/admin"
	"fleet.example/fleet/planed/ca"
	"fleet.example/fleet/planed/datadir"
)

// PlaneDir is the data directory in planed/setup/units/planed.service.
const PlaneDir = "/var/lib/fleet"

const (
	rootKeyFile           = PlaneDir + "/root.key"
	planeDropIn           = "/etc/systemd/system/planed.service.d/setup.conf"
	behindNginxDropInText = "# Written by planed setup. nginx has the public port.\n[Service]\nEnvironment=PLANED_LISTEN=" + innerPlaneAddr + "\n"
)

// hasAnyoneLoggedIn reports whether somebody has logged in to the plane.
func hasAnyoneLoggedIn(ctx context.Context) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()

	client, err := admin.Dial(PlaneDir, datadir.FileSocket)
	if err == nil {
		status, err := client.Status(ctx)
		if err == nil && status.StoreUnreadable {
			err = errors.New("the plane cannot read its store")
		}
		return status.Persons > 0, err
	}
	if !errors.Is(err, admin.ErrNotRunning) {
		return false, err
	}
	defer datadir.PrepareChownOfNewFiles(PlaneDir)()

	store, err := datadir.OpenStore(PlaneDir, true)
	if err != nil {
		return false, err
	}
	defer store.Close()

	people, _, err := store.Persons(ctx, time.Now())
	return len(people) > 0, err
}

// checkURLChangeAllowed lets a person correct the URL for as long as nobody has used it.
func (inst *installer) checkURLChangeAllowed(ctx context.Context) error {
	if inst.oldLayout.planeURL == "" || inst.oldLayout.planeURL == inst.newLayout.planeURL {
		return nil
	}
	used, err := hasAnyoneLoggedIn(ctx)
	if err != nil || !used {
		return err
	}
	return fault.New(fault.Refused, wire.CodeConflict, "this host already has an active plane at %s", inst.oldLayout.planeURL).
		WithHint("to keep it, run: planed setup --url %s\nto move it with its machines, see: fleet help rotate url", command.Quote(inst.oldLayout.planeURL))
}

// ensurePlaneAccount returns the account of the plane's unit. It creates the account if no package has done so.
func (inst *installer) ensurePlaneAccount(ctx context.Context) (*syscall.Credential, error) {
	name := planeUnit.property(ctx, "User")
	if name == "" {
		return nil, errors.New("the planed unit does not specify an account")
	}

	account, err := user.Lookup(name)
	if errors.As(err, new(user.UnknownUserError)) {
		if _, err := runProgram(ctx, "useradd", "--system", "--user-group", "--home-dir", PlaneDir, "--shell", "/usr/sbin/nologin", name); err != nil {
			return nil, err
		}
		inst.ReportStep("plane", "created the account %s", name)
		account, err = user.Lookup(name)
	}
	if err != nil {
		return nil, err
	}

	if name == "fleet" && account.HomeDir != PlaneDir && inst.oldLayout.planeURL == "" {
		return nil, fault.New(fault.Refused, wire.CodeConflict,
			"cannot give the fleet account access to the plane's keys: the account is used for something else").
			WithHint("set another User= with systemctl edit planed, and run planed setup again")
	}

	uid, err := strconv.ParseUint(account.Uid, 10, 32)
	if err != nil {
		return nil, err
	}
	gid, err := strconv.ParseUint(account.Gid, 10, 32)
	if err != nil {
		return nil, err
	}
	return &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid), Groups: groupsOf(ctx, account)}, nil
}

// groupsOf returns the further groups that the plane's service has, as for the key of --tls-key.
func groupsOf(ctx context.Context, account *user.User) (groups []uint32) {
	ids, _ := account.GroupIds() // without them, the file that needs one gives the error
	for name := range strings.FieldsSeq(planeUnit.property(ctx, "SupplementaryGroups") + " " + planeUnit.property(ctx, "Group")) {
		if group, err := user.LookupGroup(name); err == nil {
			ids = append(ids, group.Gid)
		}
	}

	for _, id := range ids {
		if gid, err := strconv.ParseUint(id, 10, 32); err == nil {
			groups = append(groups, uint32(gid))
		}
	}

	return groups
}

// makePlaneDir returns the plane's account, which then owns the data directory.
func (inst *installer) makePlaneDir(ctx context.Context) (*syscall.Credential, error) {
	account, err := inst.ensurePlaneAccount(ctx)
	if err != nil {
		return nil, err
	}
	if err := durable.MkdirAll(PlaneDir, 0o700); err != nil {
		return nil, err
	}
	return account, os.Chown(PlaneDir, int(account.Uid), int(account.Gid))
}

// createPlane runs planed init under the plane's account, so that an interruption leaves no file of root.
func (inst *installer) createPlane(ctx context.Context) error {
	if inst.oldLayout.planeURL != "" {
		return nil
	}

	account, err := inst.makePlaneDir(ctx)
	if err != nil {
		return err
	}

	self := "/proc/self/exe" // the account may have no access to the program's directory
	if inst.sourceProgramByUnit[planeUnit] != "" {
		self = planeUnit.localProgramPath()
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), programTimeout) // an interrupt must not leave half a plane
	defer cancel()

	cmd := commandAs(ctx, account, self, "init", "--data", PlaneDir, "--url", inst.newLayout.planeURL, "--owner", cmp.Or(inst.OwnerToInvite, inst.DefaultOwner))
	if _, err := commandOutput(cmd); err != nil {
		return fmt.Errorf("cannot create the plane: %w", err)
	}

	if inst.plane, err = datadir.LoadPlaneConfig(PlaneDir); err != nil {
		return err
	}

	inst.ReportStep("plane", "created in %s", PlaneDir)
	return nil
}

func (inst *installer) startPlane(ctx context.Context) error {
	dropIn := ""
	if inst.newLayout.sharesPort() {
		dropIn = behindNginxDropInText
	}

	if err := inst.changeUnusedPlaneURL(ctx); err != nil {
		return err
	}
	if err := planeUnit.stopAndWriteIfChanged(ctx, planeDropIn, dropIn); err != nil {
		return err
	}

	started, err := planeUnit.enableAndStart(ctx)
	if err != nil {
		return err
	}

	inst.ReportStep("plane", "%s at %s, as the service planed with the account %s",
		describeStarted(started), inst.newLayout.planeURL, planeUnit.property(ctx, "User"))
	return nil
}

// changeUnusedPlaneURL gives an unused plane the wanted URL.
func (inst *installer) changeUnusedPlaneURL(ctx context.Context) (err error) {
	if inst.plane.URL == inst.newLayout.planeURL {
		return nil
	}
	if err := planeUnit.systemctl(ctx, "stop"); err != nil {
		return err
	}

	restoreOwner := datadir.PrepareChownOfNewFiles(PlaneDir)
	inst.plane, err = datadir.UpdatePlaneConfig(PlaneDir, func(p *datadir.PlaneConfig) {
		p.URL = inst.newLayout.planeURL
		p.TrustDomain = ca.TrustDomain(inst.newLayout.planeURL)
	})

	if ownerErr := restoreOwner(); err == nil {
		err = ownerErr
	}
	if err != nil {
		return err
	}

	inst.ReportStep("plane", "no longer at %s, where no user had logged in", inst.oldLayout.planeURL)
	return nil
}

// IsSetupManagedDir reports whether a data directory belongs to a server as Run leaves it. Released versions of Run leave
// no mark of their own, so this looks for the depot's settings and both enabled services. The plane's account can call it.
func IsSetupManagedDir(dir string) bool {
	const enabled = "/etc/systemd/system/multi-user.target.wants/"
	return dir == PlaneDir && exists(depotSettingsFile) && exists(enabled+"planed.service") && exists(enabled+"depotd.service")
}
