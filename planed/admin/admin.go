// Package admin lets an administrator on the plane's host talk to the running plane. It uses HTTP over
// a UNIX socket in the data directory. The socket has mode 0600, and the plane refuses peers with
// another user ID. The socket needs no other authentication.
//
// The socket must not be reachable in any other way, for example over the network. The package must not know
// about persons or login sessions.
package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"syscall"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/socket"
	"fleet.example/fleet/planed/restore"
)

// Status is the output of `planed status` (schema fleet.plane-status/v1).
type Status struct {
	Schema               string         `json:"schema"`
	URL                  string         `json:"url"`                    // the plane's URL
	Version              string         `json:"version"`                // the version of planed
	PID                  int            `json:"pid"`                    // the process ID of planed
	StartedAt            wire.Time      `json:"started_at"`             // when planed started
	CAPin                string         `json:"ca_pin,omitempty"`       // empty if the plane runs with --tls-cert
	CertificateExpiresAt *wire.Time     `json:"certificate_expires_at"` // when the plane's TLS certificate expires; null if unknown
	CheckInIntervalS     float64        `json:"interval_s"`             // the check-in interval in seconds
	CheckInMinGapS       float64        `json:"min_gap_s"`              // the minimum time between a machine's check-ins, in seconds
	TestIntervalFloorS   float64        `json:"test_floor_s,omitempty"` // the value of --test-floor in seconds
	Machines             int            `json:"machines"`               // the number of machines
	MachineTombstones    int            `json:"tombstones"`             // the number of deleted machines that the plane remembers
	Persons              int            `json:"persons"`                // the number of users
	Tokens               int            `json:"tokens"`                 // the number of tokens
	Connections          int64          `json:"connections"`            // the number of open connections
	MaxKeepConnections   int64          `json:"keep_connections"`       // how many connections may stay open between requests
	StoreBytes           int64          `json:"store_bytes"`            // the size of the store in bytes
	StoreQueuedOps       int            `json:"store_queued"`           // the number of writes that are waiting for the store
	StoreWriteError      string         `json:"store_error,omitempty"`  // error of the last write; empty if it succeeded
	StoreUnreadable      bool           `json:"store_unread,omitempty"` // the database is unavailable, so the counts and the audit head are unknown
	StoreFlushedAt       *wire.Time     `json:"store_flushed_at"`       // when the store was last flushed; null if it has not been
	AuditHead            wire.AuditHead `json:"audit_head"`
	// StoreRolledBack is true if the store has lost changes, and nobody has recovered from that.
	StoreRolledBack bool  `json:"rolled_back,omitempty"`
	AuditEntries    int64 `json:"audit_entries"` // number of audit entries in the store
	AuditBytes      int64 `json:"audit_bytes"`   // size of the audit entries in bytes
	// NotifyError is the error of the last run of --notify; absent if it succeeded.
	NotifyError  string        `json:"notify_error,omitempty"`
	Destinations []Destination `json:"destinations,omitempty"` // the recipients of notifications
	// AuditSinkError is the error of the last write to --audit-sink; absent if it succeeded.
	AuditSinkError string        `json:"audit_sink_error,omitempty"`
	Expiring       []wire.Expiry `json:"expiring,omitempty"` // the certificates and tokens that expire soon
	// Gate is the gate token and its rotation; absent if the plane has none.
	Gate     *GateStatus `json:"gate,omitempty"`
	Replicas []Replica   `json:"replicas,omitempty"` // only on PostgreSQL
}

// Destination describes a recipient of notifications, without its secrets.
type Destination struct {
	For       string `json:"for,omitempty"`      // the selector; empty for the main destination, which gets everything
	Recipient string `json:"to"`                 // a mail address, "webhook", or the path of a program
	Machines  *int   `json:"machines,omitempty"` // how many machines match For; absent if unknown
	Error     string `json:"error,omitempty"`    // why this process's last delivery failed
}

// GateStatus describes the gate token and its rotation.
type GateStatus struct {
	TargetVersion   int64  `json:"version"`            // the version that machines should hold
	RetiringVersion int64  `json:"retiring,omitempty"` // the version that the plane will stop accepting
	RotationStep    string `json:"rotation,omitempty"` // the step of the running rotation
	Problem         string `json:"problem,omitempty"`  // what a user has to fix
	// RefusedRequests counts the requests that the gate has refused since RefusedSince.
	// It is reset to 0 after a period without refusals.
	RefusedRequests int64      `json:"refused"`
	RefusedSince    *wire.Time `json:"refused_since"` // when the plane began to count refusals; null if there are none
}

// SchemaStatus names the Status document.
const SchemaStatus = "fleet.plane-status/v1"

// StoreCheckReport is the output of `planed check` (schema fleet.plane-check/v1).
type StoreCheckReport struct {
	Schema   string   `json:"schema"`
	OK       bool     `json:"ok"`       // true if the check found no problem
	Problems []string `json:"problems"` // a message for each problem
}

// SchemaCheckReport names the StoreCheckReport document.
const SchemaCheckReport = "fleet.plane-check/v1"

// RecoveredOwner is the output of `planed recover-owner` (schema fleet.plane-recovered/v1).
type RecoveredOwner struct {
	Schema     string `json:"schema"`
	Owner      string `json:"owner"`       // the owner's name
	InviteFile string `json:"invite_file"` // the path of the new invitation
	// InvitedAlone is true if the new invitation is now the only way to log in as an owner.
	InvitedAlone  bool       `json:"alone,omitempty"`
	RemainingKeys []OwnerKey `json:"keys,omitempty"`         // keys that can still log in as the owner
	OtherOwners   []string   `json:"other_owners,omitempty"` // other owners who can log in
}

// OwnerKey is an SSH key of an owner.
type OwnerKey struct {
	Fingerprint string    `json:"fingerprint"` // the key's fingerprint, as ssh-keygen -l prints it
	AddedAt     wire.Time `json:"added_at"`    // when the key was added
}

// SchemaRecovered names the RecoveredOwner document.
const SchemaRecovered = "fleet.plane-recovered/v1"

// AuditExported is the result of exporting the audit log (schema fleet.audit-exported/v1).
type AuditExported struct {
	Schema   string         `json:"schema"`
	File     string         `json:"file"`  // the path of the exported file
	FirstSeq uint64         `json:"first"` // sequence number of the first exported entry
	Head     wire.AuditHead `json:"head"`  // the last entry
}

// SchemaExported names the AuditExported document.
const SchemaExported = "fleet.audit-exported/v1"

// AuditPruned is the result of pruning the audit log (schema fleet.audit-pruned/v1).
type AuditPruned struct {
	Schema        string         `json:"schema"`
	RemovedCount  uint64         `json:"removed"` // number of removed entries
	PrunedThrough wire.AuditHead `json:"through"` // the last removed entry
}

// SchemaPruned names the AuditPruned document.
const SchemaPruned = "fleet.audit-pruned/v1"

// Service is what a running plane offers to its administrator.
type Service interface {
	Status(ctx context.Context) (Status, error)
	// PauseForMigration makes the plane release its store and respond with 503 until `planed migrate` finishes. If dsnFile
	// is set, PauseForMigration fails unless the plane can reach the database named in that file.
	PauseForMigration(ctx context.Context, dsnFile string) error
	Maintenance
}

// Maintenance holds the operations that are available whether or not the plane is running.
type Maintenance interface {
	CheckStore(ctx context.Context) (StoreCheckReport, error)
	Backup(ctx context.Context, w io.Writer) error
	// ExportAudit writes the audit log, one entry as JSON per line.
	ExportAudit(ctx context.Context, w io.Writer) error
	// PruneAudit removes the audit entries up to and including "through". The caller must have a verified
	// copy of them. "first" is the number of the first entry in that copy.
	PruneAudit(ctx context.Context, first uint64, through wire.AuditHead) (AuditPruned, error)
	// InviteRecoveryOwner creates an invitation for an owner. If alone is true, it also locks all other
	// owners and removes the keys, sessions and tokens of the invited owner. Only the holder of the
	// invitation can then log in as an owner.
	InviteRecoveryOwner(ctx context.Context, owner string, alone bool) (RecoveredOwner, error)
	// RecoverRollback resolves a rollback of the store.
	RecoverRollback(ctx context.Context, r restore.RecoverySource) (*restore.Report, error)
	// MachinesBehindOnRoots returns the machines that have not confirmed the latest change of the trust roots.
	MachinesBehindOnRoots(ctx context.Context) (MachineSample, error)
}

// Listen creates the admin socket in dir, replacing any existing one. The caller must hold the store's lock.
// That guarantees that no other plane is using dir, so an existing socket must be stale.
func Listen(dir, name string) (net.Listener, error) {
	path, done, err := shortSocketPath(dir, name)
	if err != nil {
		return nil, err
	}
	defer done()
	l, err := socket.ListenPrivate(path)
	if err != nil {
		return nil, fmt.Errorf("cannot create the admin socket: %w", err)
	}
	l.SetUnlinkOnClose(false) // Close must not unlink the path, which becomes invalid once done() is called
	return &sameUserListener{l}, nil
}

// sameUserListener is a listener that refuses connections from other users.
type sameUserListener struct{ net.Listener }

func (l *sameUserListener) Accept() (net.Conn, error) {
	for {
		conn, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		if socket.PeerIsSelfOrRoot(conn.(*net.UnixConn)) {
			return conn, nil
		}
		conn.Close()
	}
}

// Handler serves a Service over HTTP.
func Handler(s Service) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /status", func(w http.ResponseWriter, r *http.Request) {
		v, err := s.Status(r.Context())
		writeResult(w, v, err)
	})

	mux.HandleFunc("POST /check", func(w http.ResponseWriter, r *http.Request) {
		v, err := s.CheckStore(r.Context())
		writeResult(w, v, err)
	})

	mux.HandleFunc("POST /pause", func(w http.ResponseWriter, r *http.Request) {
		writeResult(w, struct{}{}, s.PauseForMigration(r.Context(), r.URL.Query().Get("dsn_file")))
	})
	mux.HandleFunc("GET /behind-on-roots", func(w http.ResponseWriter, r *http.Request) {
		v, err := s.MachinesBehindOnRoots(r.Context())
		writeResult(w, v, err)
	})

	mux.HandleFunc("GET /backup", streamHandler(s.Backup))
	mux.HandleFunc("GET /audit", streamHandler(s.ExportAudit))
	mux.HandleFunc("POST /audit/prune", func(w http.ResponseWriter, r *http.Request) {
		q := r.URL.Query()
		first, err := strconv.ParseUint(q.Get("first"), 10, 64)
		seq, err2 := strconv.ParseUint(q.Get("seq"), 10, 64)
		var v AuditPruned
		if err = errors.Join(err, err2); err == nil {
			v, err = s.PruneAudit(r.Context(), first, wire.AuditHead{Seq: seq, Hash: q.Get("hash")})
		}
		writeResult(w, v, err)
	})

	mux.HandleFunc("POST /recover-owner", func(w http.ResponseWriter, r *http.Request) {
		v, err := s.InviteRecoveryOwner(r.Context(), r.URL.Query().Get("owner"), r.URL.Query().Get("alone") == "true")
		writeResult(w, v, err)
	})

	mux.HandleFunc("POST /recover-rollback", recoverRollbackHandler(s))
	return mux
}

// streamHandler returns a handler that answers with the output of f.
func streamHandler(f func(context.Context, io.Writer) error) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/octet-stream")
		out := &writeTracker{Writer: w}
		if err := f(r.Context(), out); err != nil && !out.hasWritten {
			writeResult(w, nil, err)
		} else if err != nil {
			// Abort the connection, so that the client does not mistake a partial
			// copy for a complete one.
			panic(http.ErrAbortHandler)
		}
	}
}

// writeTracker records whether anything was written.
type writeTracker struct {
	io.Writer
	hasWritten bool
}

func (w *writeTracker) Write(b []byte) (int, error) {
	w.hasWritten = true
	return w.Writer.Write(b)
}

func writeResult(w http.ResponseWriter, v any, err error) {
	w.Header().Set("Content-Type", "application/json")
	if err != nil {
		f := fault.Of(err)
		if f.ExitStatus == fault.Refused { // a deliberate refusal also carries a code and a hint for the client
			w.WriteHeader(http.StatusConflict)
			v = wire.Error{Error: wire.ErrorDetail{Code: f.Code, Message: f.Msg, Hint: f.Hint}}
		} else {
			w.WriteHeader(http.StatusInternalServerError)
			v = wire.Error{Error: wire.ErrorDetail{Code: wire.CodeInternal, Message: err.Error()}}
		}
	}

	json.NewEncoder(w).Encode(v)
}

// ErrNotRunning is returned by Dial if no plane answers on the socket.
var ErrNotRunning = errors.New("the plane is not running")

// Client talks to a running plane.
type Client struct{ http *http.Client }

// Dial connects to the plane that uses dir. It returns ErrNotRunning if there is
// none.
func Dial(dir, name string) (*Client, error) {
	dial := func(ctx context.Context) (net.Conn, error) {
		path, done, err := shortSocketPath(dir, name)
		if err != nil {
			return nil, err
		}
		defer done()

		d := net.Dialer{Timeout: 5 * time.Second}
		conn, err := d.DialContext(ctx, "unix", path)
		if err != nil {
			return nil, err
		}

		if err := checkServerUID(conn.(*net.UnixConn), dir); err != nil {
			conn.Close()
			return nil, err
		}

		return conn, nil
	}

	conn, err := dial(context.Background())
	if err != nil {
		if errors.Is(err, os.ErrPermission) || errors.Is(err, socket.ErrForeignOwner) {
			return nil, fmt.Errorf("cannot open the admin socket: %w", err)
		}
		return nil, fmt.Errorf("%w (%w)", ErrNotRunning, err)
	}

	conn.Close()
	return &Client{&http.Client{Transport: &http.Transport{
		DialContext:           func(ctx context.Context, _, _ string) (net.Conn, error) { return dial(ctx) },
		DisableCompression:    true,
		ResponseHeaderTimeout: 10 * time.Minute, // `planed check` reads the whole store, which can be slow
	}}}, nil
}

// checkServerUID returns an error unless the process that serves the socket runs as this account or as
// root. If this process runs as root, it also accepts a server that runs as the owner of the data
// directory.
func checkServerUID(conn *net.UnixConn, dir string) error {
	uids := []int{os.Getuid(), 0}
	if uids[0] == 0 {
		st, err := os.Stat(dir)
		if err != nil {
			return err
		}
		if sys, ok := st.Sys().(*syscall.Stat_t); ok {
			uids = append(uids, int(sys.Uid))
		}
	}
	return socket.CheckServerUID(conn, uids...)
}

func (c *Client) do(ctx context.Context, method, path string, body io.Reader) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, method, "http://plane"+path, body)
	if err != nil {
		return nil, err
	}

	resp, err := c.http.Do(req)
	if err != nil {
		return nil, err
	}

	if resp.StatusCode != http.StatusOK {
		defer resp.Body.Close()
		var e wire.Error
		json.NewDecoder(io.LimitReader(resp.Body, 64<<10)).Decode(&e)
		if resp.StatusCode == http.StatusConflict {
			return nil, fault.New(fault.Refused, e.Error.Code, "%s", e.Error.Message).WithHint("%s", e.Error.Hint)
		}
		return nil, fmt.Errorf("the plane reported an error: %s", e.Error.Message)
	}

	return resp, nil
}

func (c *Client) requestJSON[T any](ctx context.Context, method, path string) (v T, err error) {
	resp, err := c.do(ctx, method, path, nil)
	if err != nil {
		return v, err
	}
	defer resp.Body.Close()
	err = json.NewDecoder(io.LimitReader(resp.Body, 1<<20)).Decode(&v)
	return v, err
}

// Status returns the status of the plane.
func (c *Client) Status(ctx context.Context) (Status, error) {
	return c.requestJSON[Status](ctx, "GET", "/status")
}

// PauseForMigration implements Service.
func (c *Client) PauseForMigration(ctx context.Context, dsnFile string) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	if _, err := c.requestJSON[struct{}](ctx, "POST", "/pause?dsn_file="+url.QueryEscape(dsnFile)); err != nil {
		if fault.Of(err).ExitStatus == fault.Refused {
			return err
		}
		return fault.New(fault.Refused, wire.CodeConflict, "the running planed did not pause; it may be too old").
			WithHint("restart or stop planed, and run this command again")
	}
	return nil
}

// CheckStore verifies the store.
func (c *Client) CheckStore(ctx context.Context) (StoreCheckReport, error) {
	return c.requestJSON[StoreCheckReport](ctx, "POST", "/check")
}

// InviteRecoveryOwner creates an invitation for an owner. See Service.
func (c *Client) InviteRecoveryOwner(ctx context.Context, owner string, alone bool) (RecoveredOwner, error) {
	return c.requestJSON[RecoveredOwner](ctx, "POST", "/recover-owner?owner="+url.QueryEscape(owner)+"&alone="+strconv.FormatBool(alone))
}

// PruneAudit removes old entries of the audit log.
func (c *Client) PruneAudit(ctx context.Context, first uint64, through wire.AuditHead) (AuditPruned, error) {
	q := url.Values{"first": {strconv.FormatUint(first, 10)}, "seq": {strconv.FormatUint(through.Seq, 10)}, "hash": {through.Hash}}
	return c.requestJSON[AuditPruned](ctx, "POST", "/audit/prune?"+q.Encode())
}

// Backup copies the store to w.
func (c *Client) Backup(ctx context.Context, w io.Writer) error { return c.download(ctx, "/backup", w) }

// ExportAudit copies the audit log to w.
func (c *Client) ExportAudit(ctx context.Context, w io.Writer) error {
	return c.download(ctx, "/audit", w)
}

func (c *Client) download(ctx context.Context, path string, w io.Writer) error {
	resp, err := c.do(ctx, "GET", path, nil)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if _, err = io.Copy(w, resp.Body); err != nil {
		return fmt.Errorf("the connection closed before the copy was complete: %w", err)
	}
	return nil
}

var _ Service = (*Client)(nil)
