package planehost

import (
	"cmp"
	"context"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"fleet.example/fleet/core/depot"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/system/hostshell"
)

// keysPrelude begins the scripts of a KeyChange. $1 is the path of planed. The plane's files are touched only as its account.
const keysPrelude = `enter
planed=$1; shift
interim=$plane/root.interim.key final=$plane/root.final.key depot=/var/lib/fleet-depot/identity.pem
as_plane() { runuser -u fleet -- "$@"; }
certificate() { echo "$1 $(sed -n '/^-----BEGIN CERT/,/^-----END CERT/p' | sed '/^-----END/q' | grep -v ^- | tr -d '\n')"; }
new_root() { [ -e "$plane/root.next.pem" ] || { as_plane rm -f "$1"; as_plane "$planed" ca new-root --json --root-key-out "$1"; }; }
`

const keyStateScript = `
for file in key-change.json key-change.*.json; do [ ! -e "$file" ] || printf 'record %s\n' "$(cat "$file")"; done
if ! systemctl -q is-active planed || ! systemctl -q is-active depotd || [ ! -e /etc/fleet-backup/recipient.json ]; then
  echo "unsupported does not run the plane and the depot as fleet setup leaves them"; exit
fi
if [ -e "$plane/postgres.json" ] || [ -e "$plane/replica.key" ]; then echo "unsupported has replicas or PostgreSQL"; exit; fi
if as_plane grep -q ^pkcs11: "$plane/intermediate.key"; then echo "unsupported keeps a key in a PKCS #11 token"; exit; fi
as_plane cat "$plane/intermediate.pem" | certificate intermediate
[ ! -e "$plane/root.next.pem" ] || as_plane cat "$plane/root.next.pem" | certificate next
certificate depot <"$depot"
echo "root $(as_plane grep -o 'sha256:[0-9a-f]*' "$plane/plane.json")"
echo "recipient $(grep -o 'age1[0-9a-z]*' /etc/fleet-backup/recipient.json)"
for file in "$interim" "$final" ` + recoveryKeyFile + `; do [ ! -e "$file" ] || echo "${file##*/}"; done`

// KeyRecord is a document that the server keeps for the administrators. It is one line of JSON, with the fields of a KeyChange.
type KeyRecord struct {
	ID   string
	JSON []byte
}

// ErrDamagedRecord means that a KeyRecord cannot be parsed.
var ErrDamagedRecord = errors.New("a file " + workDir + "/key-change*.json on the server is damaged; delete it")

// KeyState is what a server has now. The caller sets GateVersion.
type KeyState struct {
	ServerKeys
	Records     []KeyRecord // the one that last began to replace the keys comes first
	Unsupported string      // completes "the server …" if fleet cannot replace its keys
	NextRootPin string      // of a root that the machines are to get

	HasInterimKey, HasFinalKey, HasRecoveryKey bool
}

// InspectKeys reads the server's state.
func (h Host) InspectKeys(ctx context.Context, planed string) (KeyState, error) {
	out, err := h.runKeyScript(ctx, planed, keyStateScript)
	if err != nil {
		return KeyState{}, fmt.Errorf("cannot read the server's certificates: %w", err)
	}
	return parseKeyState(out)
}

func parseKeyState(text string) (s KeyState, err error) {
	pins := map[string]*string{"intermediate": &s.IntermediatePin, "next": &s.NextRootPin, "depot": &s.DepotPin}
	for line := range strings.SplitSeq(text, "\n") {
		switch name, value, _ := strings.Cut(line, " "); name {
		case "intermediate", "next", "depot":
			der, _ := base64.StdEncoding.DecodeString(value)
			certificate, err := x509.ParseCertificate(der)
			if err != nil {
				return s, fmt.Errorf("cannot read the server's %s certificate: %w", name, err)
			}
			*pins[name] = depot.PinOf(certificate)
		case "record":
			var change KeyChange
			if json.Unmarshal([]byte(value), &change) != nil || wire.CheckName(change.ID) != nil {
				return s, ErrDamagedRecord
			}
			if !slices.ContainsFunc(s.Records, func(r KeyRecord) bool { return r.ID == change.ID }) {
				s.Records = append(s.Records, KeyRecord{ID: change.ID, JSON: []byte(value)})
			}
		case "unsupported":
			s.Unsupported = value
		case "root":
			s.RootPin = value
		case "recipient":
			s.Recipient = value
		case "root.interim.key":
			s.HasInterimKey = true
		case "root.final.key":
			s.HasFinalKey = true
		case recoveryKeyFile:
			s.HasRecoveryKey = true
		}
	}
	return s, nil
}

func (h Host) runKeyScript(ctx context.Context, planed, body string, args ...string) (string, error) {
	result, err := h.runAsRoot(ctx, keysPrelude+body, append([]string{planed}, args...)...)
	if err == nil && result.ExitCode != 0 {
		if detail, found := parsePlanedError(result); found && detail.Code == "machines_behind" {
			return "", fault.New(fault.NotYet, detail.Code, "%s", detail.Message).
				WithHint("bring them online or delete them; until then, the old keys can impersonate both servers, but sign no orders")
		}
	}

	out, err := hostshell.StdoutOrError(result, err)
	return string(out), err
}

// saveRecordScript stores the record $2 with the ID $1. Each record has its own file. key-change.json, which is all that an older
// fleet reads and writes, repeats the record that last began to replace the keys.
const saveRecordScript = `store() { printf '%s\n' "$2" >key-change.new; sync key-change.new; mv key-change.new "$1"; sync .; }
store "key-change.$1.json" "$2"
if ! grep -qsF "\"id\":\"$1\"" key-change.json; then
  [ "$3" = true ] || exit 0
  earlier=$(sed -n 's/^{"id":"\([a-z0-9]*\)".*/\1/p' key-change.json 2>/dev/null) || :
  [ -z "$earlier" ] || store "key-change.$earlier.json" "$(cat key-change.json)"
  [ ! -e "$final" ] || as_plane mv "$final" "$interim"
fi
store key-change.json "$2"`

// SaveKeyRecord stores a record on the server. One that begins a replacement takes over the root that an earlier one has left there.
func (h Host) SaveKeyRecord(ctx context.Context, planed string, r KeyRecord, beginsReplacement bool) error {
	_, err := h.runKeyScript(ctx, planed, saveRecordScript, r.ID, string(r.JSON), strconv.FormatBool(beginsReplacement))
	return err
}

// keyStepScripts has the part of each step that runs on the server.
var keyStepScripts = map[KeyStep]string{
	NewRecoveryKey: `"$planed" setup --json --new-recovery-key --recovery-key "$work/` + recoveryKeyFile + `"`,
	NewInterimRoot: `new_root "$interim"`,
	// The interim key must outlast the creation of the final root, because it marks that step as due.
	RotateToNext:   `[ ! -e "$final" ] || as_plane rm -f "$interim"; systemctl reload planed`,
	RenewAuthority: `as_plane "$planed" ca renew --json --root-key "$interim"; systemctl reload planed`,
	NewFinalRoot:   `new_root "$final"`,
	NewDepotKey: `rm "$depot"; systemctl restart depotd
for i in $(seq 120); do [ ! -s "$depot" ] || exit 0; sleep 0.5; done; echo "the depot did not start" >&2; exit 1`,
}

// RunKeyStep does what a step needs on the server. dir is the change's directory on this workstation.
func (h Host) RunKeyStep(ctx context.Context, planed string, step KeyStep, now KeyState, dir string) (err error) {
	switch step {
	case MoveRecoveryKey:
		err = h.moveKey(ctx, planed, dir, recoveryKeyFile, "", "")
	case MoveRootKey:
		if err = repinRecoveryKey(dir, now.RootPin); err == nil {
			err = h.moveKey(ctx, planed, dir, rootKeyFile, `as_plane cat "$final" >root.key
sed -i "s/sha256:[0-9a-f]*/$2/" /etc/fleet-backup/recipient.json`, `as_plane rm "$final"`, now.RootPin)
		}
	default:
		if script := keyStepScripts[step]; script != "" {
			_, err = h.runKeyScript(ctx, planed, script)
		}
	}
	return err
}

// moveKey moves a file of the working directory here. An earlier key of that name stays under another, because it opens earlier backups.
func (h Host) moveKey(ctx context.Context, planed, dir, name, before, after string, args ...string) error {
	args = append([]string{strconv.Itoa(h.UserFacts.UID)}, args...)
	if _, err := h.runKeyScript(ctx, planed, before+"\nchown \"$1\" "+name, args...); err != nil {
		return err
	}

	key, err := h.readWorkFile(ctx, name, maxSecret)
	if earlier, _ := os.ReadFile(filepath.Join(dir, name)); err == nil && earlier != nil && string(earlier) != string(key) {
		err = durable.Rename(filepath.Join(dir, name), filepath.Join(dir, name+"."+NewKeyChange().ID))
	}
	if err == nil {
		err = storeKey(dir, name, key)
	}
	if err != nil {
		return fmt.Errorf("cannot save %s locally, so it was left on the host: %w", name, err)
	}

	_, err = h.runKeyScript(ctx, planed, "rm "+name+"\n"+after+"\nsync . \"$plane\"")
	return err
}

// repinRecoveryKey puts the root's pin into the key's file. A restore verifies the backup against it.
func repinRecoveryKey(dir, pin string) error {
	key, err := ReadRecoveryKey(dir)
	if err != nil {
		return err
	}
	key.PlaneCAPin = pin
	return durable.WriteFile(filepath.Join(dir, recoveryKeyFile), []byte(key.FileContent().Reveal()+"\n"), 0o600)
}

// AdoptKeysDir makes dir the directory of a plane's keys and backups. An earlier one beside it moves into "replaced", so that
// a pattern for the plane's keys matches one directory.
func AdoptKeysDir(stateDir, dir string, plane SetupRecord) error {
	records := []SetupRecord{plane}
	for _, r := range FinishedSetups(stateDir) {
		if r.PlaneURL == plane.PlaneURL && r.ID != plane.ID {
			records = append(records, r)
		}
	}

	for _, r := range records {
		if old := r.KeysDir; old != dir && filepath.Dir(old) == filepath.Dir(dir) {
			aside := filepath.Join(filepath.Dir(dir), "replaced")
			err := cmp.Or(os.MkdirAll(aside, 0o700), durable.Rename(old, filepath.Join(aside, filepath.Base(old))))
			if err != nil && !errors.Is(err, fs.ErrNotExist) {
				return err
			}
		}

		r.KeysDir, r.CAPin, r.FirstLoginDone = dir, plane.CAPin, true
		if err := r.Save(stateDir); err != nil {
			return err
		}
	}
	return nil
}
