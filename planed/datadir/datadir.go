package datadir

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/system/filelock"
	"fleet.example/fleet/core/text/textfile"
	"fleet.example/fleet/planed/ca"
	"fleet.example/fleet/planed/keystore"
	"fleet.example/fleet/planed/store"
)

// Names of the files in a data directory.
const (
	FilePlane           = "plane.json"
	fileInit            = "init.json"
	fileLock            = "init.lock"
	FileStore           = "plane.db"
	FileRootCert        = "root.pem"
	fileRootKey         = "root.key"
	fileIntermediate    = "intermediate.pem"
	fileIntermediateKey = "intermediate.key"
	FileRoots           = "roots.pem" // additional trusted roots during a root rotation
	fileInvitation      = "owner.invite"
	FileNotified        = "notified.json"
	fileClock           = "clock.json"
	FilePace            = "pace.json"
	FileReplicaKey      = "replica.key"
	FileReceiptKey      = "receipt.key"
	FileEdition         = "edition.json" // records which version of the shared files this replica has
	FileGatePool        = "gate.pool"    // the gate tokens in use; replicas keep them in their database
	FileSocket          = "admin.sock"
	FileExportReserve   = "export.reserve" // disk space for planed audit export
)

// ReplicaSharedFiles are the files that are identical on all replicas of a plane. Root keys are never shared.
var ReplicaSharedFiles = []string{FilePlane, FileRootCert, fileIntermediate, fileIntermediateKey,
	FileRoots, fileNextRoot, fileNextIntermediate, fileFormerIntermediate}

// InvitationLifetime is how long an owner's invitation is valid.
const InvitationLifetime = 7 * 24 * time.Hour

const maxFile = 64 << 10

// PlaneConfig is the content of plane.json.
type PlaneConfig struct {
	Schema     string    `json:"schema"`
	URL        string    `json:"url"`
	CAPin      string    `json:"ca_pin"`
	FirstOwner string    `json:"owner"` // the name that planed recover-owner invites by default
	CreatedAt  wire.Time `json:"created_at"`
	// TrustDomain is the trust domain in the SPIFFE IDs of machines. Old files lack this field, so LoadPlaneConfig derives
	// it from the URL.
	TrustDomain string `json:"trust_domain,omitempty"`
	// FormerURLs lists the plane's previous URLs, newest first. Some machines may still use them.
	FormerURLs []string `json:"former,omitempty"`
	// NotifyGroupDefault is the default of planed serve --notify-group. Planes that released versions created do not have
	// it, because their program may expect one event for each machine.
	NotifyGroupDefault bool `json:"notify_group,omitempty"`
}

const schemaPlaneFile = "fleet.plane-file/v1"

// initPlan is the content of init.json. It records Init's options so that an interrupted run can resume.
type initPlan struct {
	URL         string `json:"url"`
	Owner       string `json:"owner"`
	RootKeyPath string `json:"root_key"` // absolute path
}

// InitOptions are the options of Init.
type InitOptions struct {
	Dir         string
	URL         string // in the form that wire.NormalizePlaneURL returns
	Owner       string
	RootKeyPath string // path of the root key; the default is fileRootKey in Dir
	Now         time.Time
}

// InitResult describes what Init created.
type InitResult struct {
	Plane          PlaneConfig
	RootKeyPath    string
	InvitationPath string // path of the file with the invitation
}

// Init creates the data directory of a plane, or finishes an interrupted
// initialization.
func Init(ctx context.Context, o InitOptions) (InitResult, error) {
	if err := durable.MkdirAll(o.Dir, 0o700); err != nil {
		return InitResult{}, fmt.Errorf("cannot create the data directory: %w", err)
	}

	unlock, err := lockForInit(o.Dir)
	if err != nil {
		return InitResult{}, err
	}
	defer unlock()

	p, err := checkAndRecordInit(&o)
	if err != nil {
		return InitResult{}, err
	}

	if err := durable.RemoveTempFiles(o.Dir); err != nil {
		return InitResult{}, err
	}

	root, rootKey, err := loadOrCreateRoot(o.Dir, p.RootKeyPath, o.Now)
	if err != nil {
		return InitResult{}, err
	}

	inter, err := NewIntermediate(ctx, root, rootKey, "", false, o.Now)
	if err != nil {
		return InitResult{}, err
	}

	if err := inter.Install(o.Dir); err != nil {
		return InitResult{}, err
	}

	st, err := createStore(o.Dir)
	if err != nil {
		return InitResult{}, err
	}

	file, err := InviteOwner(ctx, st, o.Dir, o.Owner, "local:init", false, o.Now)
	if err := errors.Join(err, st.Close()); err != nil {
		return InitResult{}, err
	}

	plane := PlaneConfig{Schema: schemaPlaneFile, URL: o.URL, CAPin: ca.Pin(root), FirstOwner: o.Owner, CreatedAt: wire.Time{Time: o.Now},
		TrustDomain: ca.TrustDomain(o.URL), NotifyGroupDefault: true}
	if err := durable.WriteNewFile(filepath.Join(o.Dir, FilePlane), marshalIndented(plane), 0o600); err != nil {
		return InitResult{}, err
	}

	// init.json has no meaning once plane.json exists.
	durable.Remove(filepath.Join(o.Dir, fileInit))
	return InitResult{Plane: plane, RootKeyPath: p.RootKeyPath, InvitationPath: file}, nil
}

func lockForInit(dir string) (func(), error) {
	f, err := os.OpenFile(filepath.Join(dir, fileLock), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, fmt.Errorf("cannot lock the data directory: %w", err)
	}
	if err := filelock.TryLock(f); err != nil {
		f.Close()
		return nil, fault.New(fault.Refused, wire.CodeConflict, "another planed init is running in %s", dir)
	}
	return func() { f.Close() }, nil
}

// checkAndRecordInit checks that the directory is safe to initialize, and records the options in init.json. If an
// interrupted Init has already written that file, checkAndRecordInit keeps it.
func checkAndRecordInit(o *InitOptions) (initPlan, error) {
	p := initPlan{URL: o.URL, Owner: o.Owner, RootKeyPath: o.RootKeyPath}
	if p.RootKeyPath == "" {
		p.RootKeyPath = filepath.Join(o.Dir, fileRootKey)
	}

	var err error
	if p.RootKeyPath, err = filepath.Abs(p.RootKeyPath); err != nil {
		return p, err
	}

	if old, err := LoadPlaneConfig(o.Dir); err == nil {
		return p, fault.New(fault.Refused, wire.CodeConflict, "%s is already the data directory of the plane %s", o.Dir, old.URL).
			WithHint("start the plane with planed serve --data %s, or create a new invitation with planed recover-owner --data %[1]s", command.Quote(o.Dir))
	} else if !errors.Is(err, fs.ErrNotExist) {
		return p, err
	}

	b, err := os.ReadFile(filepath.Join(o.Dir, fileInit))
	if err == nil {
		var begun initPlan
		if err := json.Unmarshal(b, &begun); err != nil {
			return p, fmt.Errorf("cannot read %s: %s", filepath.Join(o.Dir, fileInit), err)
		}
		if begun != p {
			return p, fault.New(fault.Refused, wire.CodeConflict,
				"an interrupted planed init left %s incomplete; it was started with URL %s, owner %s and root key %s",
				o.Dir, begun.URL, begun.Owner, begun.RootKeyPath).
				WithHint("run planed init again with these values to finish, or remove %s to start over", o.Dir)
		}
		return p, nil
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return p, err
	}

	// Remove the temporary files of an earlier Init that was killed while it wrote
	// init.json.
	if err := durable.RemoveTempFilesOf(filepath.Join(o.Dir, fileInit)); err != nil {
		return p, err
	}

	entries, err := os.ReadDir(o.Dir)
	if err != nil {
		return p, err
	}

	for _, e := range entries {
		if e.Name() != fileLock && e.Name() != "lost+found" {
			return p, fault.New(fault.Refused, wire.CodeConflict, "%s is not empty: it contains %s", o.Dir, e.Name()).
				WithHint("choose an empty directory for the plane")
		}
	}

	if _, err := os.Lstat(p.RootKeyPath); err == nil {
		return p, fault.New(fault.Refused, wire.CodeConflict, "%s already exists; a root key is never overwritten", p.RootKeyPath)
	}
	if err := makePrivate(o.Dir); err != nil {
		return p, err
	}

	return p, durable.WriteFile(filepath.Join(o.Dir, fileInit), marshalIndented(p), 0o600)
}

func marshalIndented(v any) []byte {
	b, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		panic(err) // cannot happen, because v is always one of our own structs
	}
	return append(b, '\n')
}

// loadOrCreateRoot creates the root CA's key and then its certificate. If an interrupted Init has already written them,
// loadOrCreateRoot reuses them.
func loadOrCreateRoot(dir, keyFile string, now time.Time) (*x509.Certificate, *ecdsa.PrivateKey, error) {
	var key *ecdsa.PrivateKey
	b, err := durable.ReadPrivate(keyFile, maxFile)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		if key, err = ca.NewKey(); err != nil {
			return nil, nil, err
		}
		if b, err = ca.EncodeKey(key); err != nil {
			return nil, nil, err
		}
		if err := durable.WriteNewFile(keyFile, b, 0o600); err != nil {
			return nil, nil, fmt.Errorf("cannot write the root key: %w", err)
		}
	case err != nil:
		return nil, nil, fmt.Errorf("cannot read the root key: %w", err)
	default:
		if key, err = ca.DecodeKey(b); err != nil {
			return nil, nil, fmt.Errorf("cannot read the root key %s: %s", keyFile, err)
		}
	}

	if cert, err := readCert(dir, FileRootCert); err == nil && key.PublicKey.Equal(cert.PublicKey) {
		return cert, key, nil
	}

	cert, err := ca.NewRoot(key, now)
	if err != nil {
		return nil, nil, err
	}

	return cert, key, durable.WriteFile(filepath.Join(dir, FileRootCert), ca.EncodeCert(cert), 0o644)
}

// InviteOwner creates an owner invitation, writes it to dir and revokes the previous one. If "alone" is true,
// it also locks all other owners and removes this owner's existing keys, sessions and tokens (see
// store.Invitation).
func InviteOwner(ctx context.Context, st store.Principals, dir, owner, actor string, alone bool, now time.Time) (file string, err error) {
	inv := secret.New("fi_")
	err = st.Invite(ctx, store.Invitation{
		InvitedBy: actor, Digest: inv.Digest(), InvitedPerson: owner, Role: wire.RoleOwner,
		At: now, ExpiresAt: now.Add(InvitationLifetime), LockOutOtherOwners: alone,
	})
	if err != nil {
		return "", err
	}
	file = filepath.Join(dir, fileInvitation)
	return file, durable.WriteFile(file, []byte(inv.Reveal()+"\n"), 0o600)
}

// LoadPlaneConfig reads plane.json.
func LoadPlaneConfig(dir string) (PlaneConfig, error) {
	var p PlaneConfig
	file := filepath.Join(dir, FilePlane)
	b, err := textfile.ReadDecoded(file, 1<<20)
	if err != nil {
		return p, err
	}

	d := json.NewDecoder(bytes.NewReader(b))
	if err := d.Decode(&p); err != nil {
		return p, fmt.Errorf("cannot read %s: %s", file, err)
	}
	if p.Schema != schemaPlaneFile {
		return p, fmt.Errorf("cannot read %s: its schema is %q, but this planed supports %q", file, p.Schema, schemaPlaneFile)
	}

	if u, err := wire.NormalizePlaneURL(p.URL); err != nil || u != p.URL {
		return p, fmt.Errorf("cannot read %s: %q is not the URL of a plane", file, p.URL)
	}
	if p.TrustDomain == "" {
		p.TrustDomain = ca.TrustDomain(p.URL)
	}

	return p, nil
}

// UpdatePlaneConfig modifies plane.json atomically.
func UpdatePlaneConfig(dir string, change func(*PlaneConfig)) (PlaneConfig, error) {
	p, err := LoadPlaneConfig(dir)
	if err != nil {
		return p, err
	}
	change(&p)
	if err := durable.WriteFile(filepath.Join(dir, FilePlane), marshalIndented(p), 0o600); err != nil {
		return p, fmt.Errorf("cannot write %s: %w", filepath.Join(dir, FilePlane), err)
	}
	return p, nil
}

// LoadPlaneConfigWithHint is like LoadPlaneConfig, but adds a hint to the error if dir is not an initialized data directory.
func LoadPlaneConfigWithHint(dir string) (PlaneConfig, error) {
	p, err := LoadPlaneConfig(dir)
	if errors.Is(err, fs.ErrNotExist) {
		e := fault.New(fault.NotFound, wire.CodeNotFound, "%s is not the data directory of a plane", dir)
		if _, err := os.Stat(filepath.Join(dir, fileInit)); err == nil {
			return p, e.WithHint("planed init was interrupted in this directory; run it again to finish")
		}
		return p, e.WithHint("create one with planed init --data %s --url https://HOST[:PORT]", command.Quote(dir))
	}
	if errors.Is(err, fs.ErrPermission) {
		return p, fault.Of(err).WithHint("run the command as root, or as the account that owns %s", dir)
	}

	return p, err
}

// IntermediateError reports that the intermediate's certificate or key is lost, damaged or mismatched.
type IntermediateError struct{ Err error }

func (e *IntermediateError) Error() string { return e.Err.Error() }
func (e *IntermediateError) Unwrap() error { return e.Err }

// LoadAuthority loads the plane's certificate authority. If only the intermediate is unusable, it returns both an
// *IntermediateError and an Authority without Intermediate and IntermediateKey, so that the caller can still renew it.
func LoadAuthority(dir string, p PlaneConfig) (*ca.Authority, error) {
	root, err := readCert(dir, FileRootCert)
	if err != nil {
		return nil, err
	}

	inter, interErr := readCert(dir, fileIntermediate)
	next, cross, err := readRotationCerts(dir)
	if err != nil {
		return nil, err
	}

	// A new root is in use as soon as plane.json pins it. If a crash interrupted SwitchToNextRoot after that, the
	// new certificates are still in the *.next.pem files.
	if ca.Pin(root) != p.CAPin && next != nil && ca.Pin(next) == p.CAPin {
		root, next = next, nil
		if interErr == nil && inter.CheckSignatureFrom(root) != nil {
			i := slices.IndexFunc(cross, func(c *x509.Certificate) bool { return c.CheckSignatureFrom(root) == nil })
			if i >= 0 {
				inter, cross[i] = cross[i], inter
			}
		}
	}
	if ca.Pin(root) != p.CAPin {
		return nil, fmt.Errorf("root certificate %s does not match the pin in %s", filepath.Join(dir, FileRootCert), FilePlane)
	}

	file := filepath.Join(dir, fileIntermediateKey)
	key, keyErr := keystore.Open(context.Background(), file)
	keyLacksCertificate := keyErr == nil && (interErr != nil || !keyMatchesCert(key, inter))
	if keyLacksCertificate {
		c, err := installStagedIntermediate(dir, root, key)
		if err != nil {
			return nil, fmt.Errorf("cannot finish an interrupted renewal: %w", err)
		}
		if c != nil {
			inter, interErr = c, nil
		}
	}

	more, err := readCertBundle(filepath.Join(dir, FileRoots))
	if err != nil {
		return nil, err
	}
	if next != nil {
		more = append(more, next)
	}

	a := &ca.Authority{Root: root, PlaneURL: p.URL, Now: time.Now, ExtraRoots: more, TrustDomain: p.TrustDomain}
	if keyErr != nil {
		return a, &IntermediateError{fmt.Errorf("cannot open the intermediate certificate's key: %w", keyErr)}
	}

	a.CrossSignedIntermediates = slices.DeleteFunc(cross, func(c *x509.Certificate) bool { return !keyMatchesCert(key, c) || c.Equal(inter) })
	switch {
	case interErr != nil:
		return a, &IntermediateError{interErr}
	case inter.CheckSignatureFrom(root) != nil:
		return a, &IntermediateError{fmt.Errorf("the certificate %s was not issued by the root %s", filepath.Join(dir, fileIntermediate), FileRootCert)}
	case !keyMatchesCert(key, inter):
		return a, &IntermediateError{fmt.Errorf("the key in %s does not belong to the certificate %s", file, fileIntermediate)}
	}

	a.Intermediate = inter
	a.IntermediateKey = key
	return a, nil
}

// readCertBundle reads the roots that are trusted in addition to the one in use.
func readCertBundle(file string) ([]*x509.Certificate, error) {
	b, err := textfile.ReadDecoded(file, 1<<20)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("cannot read the roots: %w", err)
	}

	var out []*x509.Certificate
	for {
		block, rest := pem.Decode(b)
		if block == nil {
			break
		}
		c, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, fmt.Errorf("cannot read %s: %s", file, err)
		}
		out, b = append(out, c), rest
	}

	return out, nil
}

// ScopedNotifiedFile returns the name of the file that is like FileNotified, but for one destination of planed setup --for.
func ScopedNotifiedFile(id string) string { return "notified-" + id + ".json" }
