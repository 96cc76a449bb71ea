package join

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"filippo.io/age"

	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
)

const schemaAdmission = "fleet.admission/v1"

// MaxAdmissionSize limits an admission file, in bytes.
const MaxAdmissionSize = 256 << 10

// Admission is the content of the private file with which one machine joins while nobody is there.
type Admission struct {
	MachineID   string
	MachineName string
	ExpiresAt   time.Time // the plane decides by its own clock
	Plane       wire.PlaneEndpoint
	JoinToken   *wire.CredentialGate // a join token; from an older plane, its gate token or nil
	// InitialCredential is generation 1 of the machine's credential. The plane accepts it only to stage generation 2.
	InitialCredential    secret.Text
	AdmitterSSHKey       string      // the public key of the admitting person, in the format of authorized_keys
	SealSecret           secret.Text // AdmissionOpener.SealSecret
	AdmitterAgeRecipient string      // the public key of AdmissionOpener.PrivateAgeKey
	OneTimeKeys          OneTimeKeys // empty unless a team has admitted the machine
}

// admissionFile is the JSON form of an Admission.
type admissionFile struct {
	Schema            string               `json:"schema"`
	MachineID         string               `json:"machine"`    // the machine's ID
	MachineName       string               `json:"name"`       // the machine's name
	ExpiresAt         wire.Time            `json:"expires_at"` // when the admission expires if no machine has used it
	Plane             wire.PlaneEndpoint   `json:"plane"`
	Gate              *wire.CredentialGate `json:"gate"`       // the plane's gate token; null if it has none
	InitialCredential string               `json:"credential"` // the machine's first credential, a secret
	AdmitterSignerKey string               `json:"signer"`     // the public SSH key of the user who admitted the machine
	// SealSecret is the secret that authenticates the machine's keys when it joins.
	SealSecret string `json:"secret"`
	// AdmitterAgeRecipient is the public encryption key of the user who admitted the machine.
	AdmitterAgeRecipient string          `json:"recipient"`
	OneTimeKeys          oneTimeKeysJSON `json:"one_time,omitzero"` // keys for orders before the join; old agents skip it
}

type oneTimeKeysJSON struct {
	Audience      string `json:"audience"` // the value that orders must name before the machine has joined
	DecryptionKey string `json:"key"`      // the secret key that decrypts those orders
	SigningSeed   string `json:"seed"`     // the secret seed of the machine's one-time signing key
}

func (j oneTimeKeysJSON) toOneTimeKeys() OneTimeKeys {
	return OneTimeKeys{secret.FromString(j.Audience), secret.FromString(j.DecryptionKey), secret.FromString(j.SigningSeed)}
}

// Encode returns the content of the file, which contains the secrets.
func (a *Admission) Encode() ([]byte, error) {
	b, err := json.Marshal(admissionFile{
		Schema: schemaAdmission, MachineID: a.MachineID, MachineName: a.MachineName, ExpiresAt: wire.Time{Time: a.ExpiresAt}, Plane: a.Plane, Gate: a.JoinToken,
		InitialCredential: a.InitialCredential.Reveal(), AdmitterSignerKey: a.AdmitterSSHKey,
		SealSecret: a.SealSecret.Reveal(), AdmitterAgeRecipient: a.AdmitterAgeRecipient,
		OneTimeKeys: oneTimeKeysJSON{a.OneTimeKeys.Audience.Reveal(), a.OneTimeKeys.DecryptionKey.Reveal(), a.OneTimeKeys.SigningSeed.Reveal()},
	})
	return append(b, '\n'), err
}

// ParseAdmission reads what Encode wrote. It skips unknown fields. Its errors never quote the input.
func ParseAdmission(b []byte) (*Admission, error) {
	if len(b) > MaxAdmissionSize {
		return nil, fmt.Errorf("it is longer than %d bytes", MaxAdmissionSize)
	}

	var f admissionFile
	if !json.Valid(b) {
		b = unwrapMailText(b)
	}
	if json.Unmarshal(b, &f) != nil || f.Schema != schemaAdmission {
		return nil, errors.New("it is truncated, or was not created by fleet admit")
	}

	if field := f.malformedField(); field != "" {
		return nil, fmt.Errorf("its field %q is malformed", field)
	}

	return &Admission{
		MachineID: f.MachineID, MachineName: f.MachineName, ExpiresAt: f.ExpiresAt.Time, Plane: f.Plane, JoinToken: f.Gate,
		InitialCredential: secret.FromString(f.InitialCredential), AdmitterSSHKey: f.AdmitterSignerKey,
		SealSecret: secret.FromString(f.SealSecret), AdmitterAgeRecipient: f.AdmitterAgeRecipient,
		OneTimeKeys: f.OneTimeKeys.toOneTimeKeys(),
	}, nil
}

// unwrapMailText joins the lines of an admission that mail has wrapped. A line break may have taken the place of a space, and the
// only spaces in an admission are those in the lines of a PEM block and after the type of a key.
func unwrapMailText(b []byte) []byte {
	joined := strings.Join(strings.Fields(string(b)), "")
	joined = strings.NewReplacer("BEGINCERTIFICATE", "BEGIN CERTIFICATE", "ENDCERTIFICATE", "END CERTIFICATE").Replace(joined)
	before, signer, found := strings.Cut(joined, `"signer":"`)
	if !found {
		return []byte(joined)
	}
	return []byte(before + `"signer":"` + strings.Replace(signer, "AAAA", " AAAA", 1)) // the data of every key begins so
}

// malformedField returns the name of a field that cannot be used, or "".
func (f *admissionFile) malformedField() string {
	url, urlErr := wire.NormalizePlaneURL(f.Plane.URL)
	//lint:ignore SA1019 released programs accept only X25519 keys
	_, recipientErr := age.ParseX25519Recipient(f.AdmitterAgeRecipient)

	_, oneTimeErr := f.OneTimeKeys.toOneTimeKeys().Public()
	switch {
	case !wire.IsMachineID(f.MachineID):
		return "machine"
	case wire.CheckName(f.MachineName) != nil:
		return "name"
	case urlErr != nil, url != f.Plane.URL, f.Plane.RootsPEM == "":
		return "plane"
	case f.Gate != nil && f.Gate.Check() != nil:
		return "gate"
	case !isWellFormedSecret(f.InitialCredential):
		return "credential"
	case !isWellFormedSecret(f.SealSecret):
		return "secret"
	case recipientErr != nil:
		return "recipient"
	case oneTimeErr != nil && f.OneTimeKeys != oneTimeKeysJSON{}:
		return "one_time"
	}

	return ""
}

// isWellFormedSecret reports whether s can be a result of secret.New.
func isWellFormedSecret(s string) bool {
	for _, c := range s {
		if c <= ' ' || c > '~' {
			return false
		}
	}
	return len(s) >= 32 && len(s) <= 256
}

func admissionSealLabel(machine string) string { return "fleet-admission-address@v1 " + machine }

// SealAudienceKey seals the machine's order audience and key for the computer that wrote the admission.
func (a *Admission) SealAudienceKey(audienceKey orderformat.AudienceKey) ([]byte, error) {
	inner, err := seal(a.SealSecret, admissionSealLabel(a.MachineID), audienceKey.String())
	if err != nil {
		return nil, err
	}

	//lint:ignore SA1019 released programs accept only X25519 keys
	recipient, err := age.ParseX25519Recipient(a.AdmitterAgeRecipient)
	if err != nil {
		return nil, err
	}

	var sealed bytes.Buffer
	w, err := age.Encrypt(&sealed, recipient)
	if err != nil {
		return nil, err
	}

	_, err = w.Write(inner)
	err = errors.Join(err, w.Close())
	return sealed.Bytes(), err
}

// AdmissionOpener is what the admitting computer keeps to open the audience and key of one machine.
type AdmissionOpener struct {
	SealSecret    secret.Text // also in the admission file; proves who sealed the audience and key
	PrivateAgeKey secret.Text // a private age key that never leaves the computer
}

// NewOpener returns a new AdmissionOpener, and the value for Admission.AdmitterAgeRecipient.
func NewOpener() (o AdmissionOpener, recipient string, err error) {
	//lint:ignore SA1019 released programs accept only X25519 keys
	key, err := age.GenerateX25519Identity()
	if err != nil {
		return o, "", fmt.Errorf("cannot create a key for the admission: %w", err)
	}
	return AdmissionOpener{SealSecret: secret.New("fj_"), PrivateAgeKey: secret.FromString(key.String())}, key.Recipient().String(), nil
}

// OpenAudienceKey opens the result of Admission.SealAudienceKey for this machine ID.
func (o AdmissionOpener) OpenAudienceKey(machine string, sealed []byte) (orderformat.AudienceKey, error) {
	key, err := age.ParseX25519Identity(o.PrivateAgeKey.Reveal())
	if err != nil {
		return orderformat.AudienceKey{}, errors.New("the stored admission key is corrupt") // err might contain the key
	}
	if len(sealed) > wire.MaxSealedAudienceKey {
		return orderformat.AudienceKey{}, ErrForged
	}

	r, err := age.Decrypt(bytes.NewReader(sealed), key)
	if err != nil {
		return orderformat.AudienceKey{}, ErrForged
	}

	inner, err := io.ReadAll(r)
	if err != nil {
		return orderformat.AudienceKey{}, ErrForged
	}

	return openAudienceKey(o.SealSecret, admissionSealLabel(machine), inner)
}
