package setup

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/planed/datadir"
)

// TryDatabaseVerb is the hidden command of planed that runs datadir.TryDatabaseLogin.
const TryDatabaseVerb = "try-database"

// CheckDatabase returns an error if the plane is running on PostgreSQL, and this program cannot log in there. Call it before an
// upgrade stops the plane. The attempt has the account and the environment of the running plane, which can set PGSSLMODE.
func CheckDatabase(ctx context.Context) error {
	if dsnFile, _ := datadir.DSNFilePath(PlaneDir); dsnFile == "" || !planeUnit.isActive(ctx) {
		return nil
	}

	info, err := os.Stat(PlaneDir)
	if err != nil {
		return err
	}

	cmd := commandAs(ctx, ownerOf(info), "/proc/self/exe", TryDatabaseVerb, "--data", PlaneDir)
	process := filepath.Join("/proc", planeUnit.property(ctx, "MainPID"))
	if environ, err := os.ReadFile(process + "/environ"); err == nil {
		cmd.Env = strings.FieldsFunc(string(environ), func(r rune) bool { return r == 0 })
	}
	cmd.SysProcAttr.Credential.Groups = supplementaryGroups(process)

	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	if err := cmd.Run(); err != nil {
		f := fault.Of(childError(err, stderr.String()))
		return fault.New(fault.Refused, fault.CodeFailure, "the running plane was left alone, because this version cannot use its database: %s", f.Msg).
			WithHint("%s", f.Hint)
	}
	return nil
}

// supplementaryGroups returns the groups of the process with this directory in /proc. A group such as ssl-cert may own a TLS file.
func supplementaryGroups(process string) (groups []uint32) {
	status, _ := os.ReadFile(process + "/status") // without it, the attempt has no further groups
	_, line, _ := strings.Cut(string(status), "\nGroups:")
	line, _, _ = strings.Cut(line, "\n")
	for word := range strings.FieldsSeq(line) {
		if id, err := strconv.ParseUint(word, 10, 32); err == nil {
			groups = append(groups, uint32(id))
		}
	}
	return groups
}
