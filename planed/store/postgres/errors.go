package postgres

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"fleet.example/fleet/core/text/redact"
	"fleet.example/fleet/planed/store"
)

// These errors explain why a plane cannot use a database.
var (
	ErrEmpty   = errors.New("the database does not contain a plane")
	ErrMoving  = errors.New("planed migrate is moving the plane's store, or was interrupted")
	ErrRetired = errors.New("the plane no longer uses this database")
	ErrForeign = errors.New("the database belongs to another plane")
)

var (
	errReadOnly     = errors.New("the database is read-only")
	errNoConnection = fmt.Errorf("%w: no connection to the database is available", store.ErrBusy)
)

// dbError is a database error. It matches store.ErrStorage. Its text contains neither the connection string nor
// an address.
type dbError struct {
	cause       error
	sqlState    string // the SQLSTATE, if the server answered
	connLost    bool   // the connection is unusable, and the others to this server probably are too
	isPermanent bool   // retrying later will not help
}

func (e *dbError) Error() string   { return e.cause.Error() }
func (e *dbError) Unwrap() []error { return []error{store.ErrStorage, e.cause} }

// remedies holds advice for the usual mistakes in a new database, by SQLSTATE.
var remedies = map[string]string{
	"42501": "; the plane's PostgreSQL role must own the database or the schema",
	"3F000": "; create the schema specified in search_path",
	"42P05": poolerRemedy,
	"26000": poolerRemedy,
}

// poolerRemedy is the remedy for a prepared statement that exists twice, or not at all.
const poolerRemedy = "; behind PgBouncer, add default_query_exec_mode=cache_describe to the connection string"

var errUntrustedServer = errors.New("the database's certificate is not trusted; in the connection string, name its CA with sslrootcert=FILE, " +
	"add sslmode=verify-ca if it has another host name, or skip verification with sslmode=require")

// wrapDBError turns a pgx error into a *dbError.
func wrapDBError(err error) error {
	if err == nil {
		return nil
	}
	if f, ok := errors.AsType[*dbError](err); ok {
		return f
	}

	if e, ok := errors.AsType[*pgconn.PgError](err); ok {
		if e.Code == "08P01" && strings.HasPrefix(e.Message, "unsupported startup parameter") {
			return &dbError{
				sqlState:    e.Code,
				isPermanent: true,
				cause:       fmt.Errorf("PgBouncer reports: %s; remove it from the connection string, and set it with ALTER ROLE … SET", redact.Addresses(e.Message)),
			}
		}
		class := e.Code[:min(2, len(e.Code))]
		return &dbError{cause: fmt.Errorf("the database reports: %s (SQLSTATE %s)%s", redact.Addresses(e.Message), e.Code, remedies[e.Code]), sqlState: e.Code,
			connLost:    e.Code == "25006" || strings.HasPrefix(e.Code, "57P"),    // read-only, or shutting down
			isPermanent: slices.Contains([]string{"28", "3D", "3F", "42"}, class)} // bad login, database, schema or privileges
	}

	failedVerification := errors.As(err, new(*tls.CertificateVerificationError)) // sslmode=verify-ca returns bare x509 errors
	if e, ok := errors.AsType[x509.CertificateInvalidError](err); ok && e.Reason == x509.Expired {
		return &dbError{cause: certificateDateError(e.Cert), isPermanent: failedVerification, connLost: !failedVerification}
	}

	why := "the connection failed"
	var errno syscall.Errno
	switch {
	case errors.Is(err, context.Canceled):
		return &dbError{cause: context.Canceled}
	case errors.As(err, new(pgx.ScanArgError)):
		return &dbError{cause: errors.New("the database has an unexpected table layout"), isPermanent: true}
	case failedVerification:
		return &dbError{cause: errUntrustedServer, isPermanent: true}
	case errors.As(err, new(*net.DNSError)):
		why = "cannot resolve its host name"
	case errors.As(err, &errno):
		why = errno.Error()
	case pgconn.Timeout(err), errors.Is(err, context.DeadlineExceeded):
		why = "it is not responding"
	case strings.Contains(err.Error(), "refused TLS"):
		why = "it does not offer TLS; enable TLS there, or on a trusted network, add sslmode=disable to the connection string"
	case strings.Contains(err.Error(), "tls error"):
		why = "the TLS handshake failed"
	}

	return &dbError{cause: errors.New("cannot reach the database: " + why), connLost: true}
}

// certificateDateError describes a certificate of the database, or of its CA, that is outside its period of validity.
func certificateDateError(cert *x509.Certificate) error {
	subject := "the database's certificate"
	if cert.IsCA {
		subject = "a CA certificate of the database"
	}

	if time.Now().Before(cert.NotBefore) {
		return fmt.Errorf("%s is not valid before %s UTC; check this host's clock", subject, cert.NotBefore.UTC().Format(time.DateTime))
	}
	return fmt.Errorf("%s expired at %s UTC; renew it, or check this host's clock", subject, cert.NotAfter.UTC().Format(time.DateTime))
}

func hasSQLState(err error, codes ...string) bool {
	f, ok := errors.AsType[*dbError](err)
	return ok && slices.Contains(codes, f.sqlState)
}

// isRetryableConflict reports whether the server rolled a transaction back because of a serialization error, a deadlock or
// an idle-in-transaction timeout.
func isRetryableConflict(err error) bool { return hasSQLState(err, "40001", "40P01", "25P03") }

// unwrapPermanent unwraps a permanent failure, so that it no longer matches store.ErrStorage and callers do not retry.
func unwrapPermanent(err error) error {
	if f, ok := errors.AsType[*dbError](err); ok && f.isPermanent {
		return f.cause
	}
	return err
}
