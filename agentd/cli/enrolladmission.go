package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"

	"fleet.example/fleet/agentd/agent"
	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/agentd/enroll"
	"fleet.example/fleet/agentd/plane"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/protocol/join"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/text/textfile"
)

// readAdmission reads the file of --admission, if one is given. The file's plane takes the place of --plane and
// --ca-pin, so that the bundle in a disk image outlasts a new URL or root.
func (e *enrollment) readAdmission() error {
	file := e.opts.admissionFile
	if file == "" {
		return nil
	}

	b, err := durable.ReadUserSecretFile(file, join.MaxAdmissionSize)
	isExposed := errors.Is(err, durable.ErrNotPrivate)
	if isExposed { // joining spends the secret, whereas refusing would leave it valid (R1)
		b, err = durable.ReadOwnedAnyMode(file, join.MaxAdmissionSize)
	}
	if err != nil {
		return fmt.Errorf("cannot read the admission file: %w", err)
	}

	e.admission, err = join.ParseAdmission(textfile.Decode(b))
	if err != nil {
		return fault.Usagef("cannot use the admission in %s: %s", file, err)
	}

	keys, err := artifact.ParseSigners([]byte(e.admission.AdmitterSSHKey))
	if err != nil || len(keys) != 1 {
		return fault.Usagef(`cannot use the admission in %s: its "signer" field is malformed`, file)
	}

	if isExposed {
		makePrivate(file)
		e.Notef("warning: other accounts had access to the secret in %s; delete the file once the machine has joined", file)
	}

	e.opts.planeURL = e.admission.Plane.URL
	e.opts.caPin = ""
	return nil
}

// makePrivate makes a file private where that is possible. A USB stick may have no modes.
func makePrivate(file string) {
	if f, err := os.OpenFile(file, os.O_RDONLY|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0); err == nil {
		f.Chmod(0o600)
		f.Close()
	}
}

// checkAdmissionMatchesID returns an error if the machine is admitted, and the admission file is for another one.
func (e *enrollment) checkAdmissionMatchesID(machine string) error {
	if e.admission == nil || machine == "" || machine == e.admission.MachineID {
		return nil
	}
	return fault.New(fault.Refused, "credential_lives", "this machine is already admitted as %s, so it cannot join as %s", machine, e.admission.MachineName).
		WithHint("remove the old installation, then join again: %s\nthis leaves %s registered at the plane, since it may be the machine that this disk was copied from; a disk image must not contain a machine that has already joined",
			command.Quote(filepath.Join(e.dirs.Data, agentpath.CurrentLink, "agentd"), "uninstall"), machine)
}

// joinWithAdmission gets a credential with the admission file.
func (e *enrollment) joinWithAdmission(ctx context.Context, request enroll.Request) (admissionResult, error) {
	file := e.admission
	audienceKey, err := e.orderAudienceKey()
	if err != nil {
		return admissionResult{}, err
	}

	request.AudienceKey = audienceKey
	if !file.OneTimeKeys.Empty() {
		own, err := agent.AdoptOneTimeKey(e.dirs.Data, file, audienceKey)
		if err != nil {
			return admissionResult{}, fmt.Errorf("cannot store the machine's keys: %w", err)
		}
		request.SigningKey = own.SigningKey
	}

	gate, err := e.readGateToken()
	if err != nil {
		return admissionResult{}, err
	}
	if gate != nil {
		file.JoinToken = gate
	}

	client, err := plane.New(credential.PlaneConfig(file.Plane), file.JoinToken, *e.proxy.effectiveSetting())
	if err != nil {
		return admissionResult{}, err
	}
	defer client.Close()

	doc, err := enroll.JoinWithAdmission(ctx, client, file, request)
	return admissionResult{credential: doc, machineName: file.MachineName, admitterKey: file.AdmitterSSHKey}, err
}
