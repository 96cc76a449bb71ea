package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/invitation"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/planed/admin"
	"fleet.example/fleet/planed/datadir"
)

const (
	// ownerInviteFile has the plane's half of the latest invitation for an owner.
	ownerInviteFile = PlaneDir + "/owner.invite"
	// minInvitationValidity is how long an invitation must still be valid for a repeated run to keep it.
	minInvitationValidity = time.Hour
)

// readInvitation returns the invitation in the file of the options. Its Servers is nil if there is no file.
func (inst *installer) readInvitation() (invitation.Invitation, error) {
	text, err := readFileOrEmpty(inst.InviteFile)
	if text == "" || err != nil {
		return invitation.Invitation{}, err
	}
	found, err := invitation.Parse([]byte(text))
	if err != nil || found.Servers == nil {
		return found, fault.New(fault.Refused, wire.CodeConflict, "%s already exists and is not an invitation from planed setup", inst.InviteFile).
			WithHint("choose another file with --invite-out")
	}
	return found, nil
}

func (inst *installer) checkInvitePath(context.Context) error {
	dir, err := filepath.EvalSymlinks(filepath.Dir(inst.InviteFile))
	if err != nil {
		return fmt.Errorf("cannot write the invitation: %w", err)
	}
	if strings.HasPrefix(dir+"/", PlaneDir+"/") {
		return fault.Usagef("the invitation contains a depot secret, so it must be stored outside %s", PlaneDir).
			WithHint("choose another file with --invite-out")
	}
	_, err = inst.readInvitation()
	return err
}

// issueInvitationIfNeeded writes the invitation, and returns false if none is needed.
func (inst *installer) issueInvitationIfNeeded(ctx context.Context) (bool, error) {
	if isLockedAfterRestore() {
		inst.ReportStep("invitation",
			"the server is waiting for fleet login --invite-file with the invitation from the restore; if that invitation is lost, repeat the restore")
		return false, nil
	}

	used, err := hasAnyoneLoggedIn(ctx)
	if err != nil {
		return false, err
	}

	if used && !inst.NewInvitation {
		inst.ReportStep("invitation", "none, because a user has already logged in; use --new-invitation to write another one")
		return false, nil
	}

	if !used && cmp.Or(inst.OwnerToInvite, inst.plane.FirstOwner) != inst.plane.FirstOwner { // a second name would leave two open invitations
		return false, fault.New(fault.Refused, wire.CodeConflict, "the plane has already invited %s as its first owner", inst.plane.FirstOwner).
			WithHint("omit --owner, log in, and then run: fleet person add %s --role owner", inst.OwnerToInvite)
	}

	signers, err := readFileOrEmpty(depotSignersFile)
	if err != nil {
		return false, err
	}

	invited, err := inst.readInvitation()
	if err != nil {
		return false, err
	}

	atDepot, isCurrent := findUsableInvitation(invited, signers)
	verb := "kept"
	if !isCurrent || inst.NewInvitation {
		verb = "wrote"
		if invited, atDepot, err = inst.createInvitationAtServers(ctx, signers, used); err != nil {
			return false, err
		}
	}

	if err := inst.writeInvitationFile(invited.PlaneSecret, invited.Servers.DepotSecret); err != nil {
		return false, err
	}

	inst.ReportStep("invitation", "%s %s for the owner %s; it is valid for one key, until %s",
		verb, inst.InviteFile, cmp.Or(inst.OwnerToInvite, inst.plane.FirstOwner),
		atDepot.ExpiresAt.Local().Format(time.DateTime))
	if verb == "wrote" && inst.oldLayout.planeURL != "" {
		inst.ReportStep("invitation", "the owner's previous invitation is no longer valid")
	}

	return true, nil
}

func (inst *installer) writeInvitationFile(atPlane, atDepot secret.Text) error {
	servers := &invitation.Servers{PlaneURL: inst.newLayout.planeURL, PlaneCAPin: inst.plane.CAPin,
		DepotURL: inst.newLayout.depotURL, DepotPin: inst.depotPin, DepotSecret: atDepot}
	text := invitation.Invitation{PlaneSecret: atPlane, Servers: servers, ServerRestored: isLockedAfterRestore()}.Format()
	if err := durable.WriteFile(inst.InviteFile, []byte(text.Reveal()+"\n"), 0o600); err != nil {
		return fmt.Errorf("cannot write the invitation: %w", err)
	}
	return os.Lchown(inst.InviteFile, inst.InviteFileOwnerUID, -1)
}

// findUsableInvitation reports whether both servers would take an invitation that nobody has used.
func findUsableInvitation(invited invitation.Invitation, signers string) (invitation.DepotEntry, bool) {
	if latest, err := readOwnerInvite(); err != nil || invited.Servers == nil || latest != invited.PlaneSecret {
		return invitation.DepotEntry{}, false
	}
	for _, known := range invitation.ParseDepotEntries([]byte(signers)) {
		if known.SecretDigest == invited.Servers.DepotSecret.Digest() {
			return known, time.Until(known.ExpiresAt) > minInvitationValidity
		}
	}
	return invitation.DepotEntry{}, false
}

// createInvitationAtServers creates a secret at each server. The plane drops the owner's earlier invitation. At the depot,
// the earlier ones expire. Their lines stay if they can stand for somebody's key, which none does until the plane is used.
func (inst *installer) createInvitationAtServers(
	ctx context.Context, signers string, used bool,
) (i invitation.Invitation, atDepot invitation.DepotEntry, err error) {
	i.Servers = &invitation.Servers{DepotSecret: secret.New("fd_")}
	atDepot = invitation.DepotEntry{SecretDigest: i.Servers.DepotSecret.Digest(), ExpiresAt: time.Now().Add(datadir.InvitationLifetime)}
	plane, err := admin.Dial(PlaneDir, datadir.FileSocket)
	if err != nil {
		return i, atDepot, err
	}

	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()

	if _, err := plane.InviteRecoveryOwner(ctx, cmp.Or(inst.OwnerToInvite, inst.plane.FirstOwner), false); err != nil {
		return i, atDepot, err
	}
	if i.PlaneSecret, err = readOwnerInvite(); err != nil {
		return i, atDepot, err
	}

	if !used {
		isInvitation := func(line string) bool { return len(invitation.ParseDepotEntries([]byte(line))) > 0 }
		signers = strings.Join(slices.DeleteFunc(slices.Collect(strings.Lines(signers)), isInvitation), "")
	}

	signers = invitation.ExpireDepotEntries(signers)
	return i, atDepot, writeOrRemoveFile(depotSignersFile, appendLine(signers, atDepot.SignersFileLine()))
}

// readOwnerInvite follows no link, because root must not read another file on behalf of the plane's account.
func readOwnerInvite() (secret.Text, error) {
	file, err := os.OpenFile(ownerInviteFile, os.O_RDONLY|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0)
	if err != nil {
		return secret.Text{}, err
	}
	defer file.Close()
	text, err := io.ReadAll(io.LimitReader(file, invitation.MaxSize))
	if err == nil && len(strings.Fields(string(text))) != 1 {
		err = errors.New(ownerInviteFile + " is not an invitation")
	}
	return secret.FromString(string(text)), err
}
