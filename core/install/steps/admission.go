package steps

import (
	"context"
	"strings"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/hostshell"
	"fleet.example/fleet/core/text/printable"
)

// Admission describes which plane has admitted an installation, according to the files on the machine.
type Admission struct {
	MachineID        string // "" if there is no credential
	PlaneURL         string // the plane's URL
	CredentialWorked bool   // the credential has worked before and is not known to be revoked
}

// admissionScript prints the values for an Admission, one per line.
const admissionScript = `
m=$(` + PrintMachineIDCommand + ` "$1/credential" "$1/credential.next" 2>/dev/null | head -n 1)
u=$(sed -n 's/.*"url": *"\([^"]*\)".*/\1/p' "$1/plane.json" 2>/dev/null | head -n 1)
printf '%s\n' "$m" "$u"
[ ! -e "$1/row.json" ] || [ -e "$1/revoked" ] || echo proven`

// ReadAdmission reads for which machine and plane the installation has a credential.
func (inst *Installation) ReadAdmission(ctx context.Context) (Admission, error) {
	if !inst.DiskState.HasCredential {
		return Admission{}, nil
	}
	b, err := inst.RemoteShell.RunForOutput(ctx, false, hostshell.Script{Args: []string{inst.Dirs.Data}, Body: admissionScript, MaxStdout: 4 << 10})
	lines := strings.Split(string(b), "\n")
	if err != nil || len(lines) < 3 || !wire.IsMachineID(lines[0]) {
		return Admission{}, err
	}
	return Admission{lines[0], printable.Line(lines[1]), lines[2] == "proven"}, nil
}

// PrintMachineIDCommand is a shell command that prints the machine ID from credential files. The caller appends the file
// names.
const PrintMachineIDCommand = `sed -n 's/.*"machine": *"\([A-Za-z0-9_]*\)".*/\1/p'`
