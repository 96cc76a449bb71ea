package postgres

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"regexp"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"fleet.example/fleet/core/client/dialer"
	"fleet.example/fleet/core/secret"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/text/textfile"
)

// ReadDSN reads a connection string from a file that only its owner can read. Its errors never contain the
// password.
func ReadDSN(file string) (secret.Text, error) {
	if strings.Contains(file, "://") || strings.Contains(file, "password=") {
		return secret.Text{}, errors.New("--postgres-dsn-file must be the path of a file that contains the connection string, not the string itself")
	}

	b, err := durable.ReadUserSecretFile(file, 16<<10)
	if err != nil {
		return secret.Text{}, fmt.Errorf("cannot read the connection string: %w", err)
	}

	dsn, err := extractDSN(b)
	if err == nil {
		_, err = parseDSN(dsn)
	}
	if err != nil {
		return secret.Text{}, fmt.Errorf("cannot use %s: %w", file, err)
	}

	return dsn, nil
}

var (
	commentLine = regexp.MustCompile(`(?m)^\s*#.*$`)
	wrappedDSN  = regexp.MustCompile(`^["']|^(export +)?[A-Z_]+ *=|^[^:]*[^a-z]postgres(ql)?://`)
	// missingValue matches an empty setting before the password, as in "user= password=x". pgx would parse the
	// password as that setting's value, and the server would then quote it in an error.
	missingValue = regexp.MustCompile(`=\s+(ssl)?password\s*=`)

	urlForm         = regexp.MustCompile(`^postgres(ql)?://`)
	urlPassword     = regexp.MustCompile(`^([a-z]+://[^:/@]*:)[^/]*@`)
	passwordSetting = regexp.MustCompile(`(?i)(ssl)?(password|pwd)\s*=`)
	// These match the text before a setting that starts where pgx expects one.
	beforeParameter = regexp.MustCompile(`\?(.*&)?$`)
	beforeKeyword   = regexp.MustCompile(`(^|\s|\w')$`)
)

// extractDSN returns the connection string in file, without comments. It rejects common mistakes that pgx would
// silently misinterpret.
func extractDSN(file []byte) (secret.Text, error) {
	text := strings.TrimSpace(commentLine.ReplaceAllString(string(textfile.Decode(file)), ""))
	switch {
	case wrappedDSN.MatchString(text):
		return secret.Text{}, errors.New("the file must contain only the connection string, without quotes or a variable name")
	case missingValue.MatchString(text):
		return secret.Text{}, errors.New("invalid connection string: the setting before password= has no value")
	case hasMisplacedPassword(text):
		return secret.Text{}, errors.New("invalid connection string: wrong separator before password=; separate settings with spaces, or in a URL with ? and &")
	}
	return secret.FromString(text), nil
}

// hasMisplacedPassword reports whether pgx would read a password as part of another setting, as in
// "user=fleet,password=x". Errors quote the user, the host, the database and the names of files.
func hasMisplacedPassword(dsn string) bool {
	before, separators := beforeKeyword, " \t\r\n"
	if urlForm.MatchString(dsn) {
		before, separators = beforeParameter, "&"
		dsn = urlPassword.ReplaceAllString(dsn, "$1@")
	}

	end := 0 // of the last password that is in its place; it can contain any text
	for _, at := range passwordSetting.FindAllStringIndex(dsn, -1) {
		if at[0] < end {
			continue
		}
		if !before.MatchString(dsn[:at[0]]) {
			return true
		}
		end = len(dsn)
		if i := strings.IndexAny(dsn[at[1]:], separators); i >= 0 {
			end = at[1] + i
		}
	}

	return false
}

func parseDSN(dsn secret.Text) (*pgxpool.Config, error) {
	c, err := pgxpool.ParseConfig(dsn.Reveal())
	if missing, ok := errors.AsType[*fs.PathError](err); ok {
		return nil, fmt.Errorf("cannot read a file named in the connection string: %w", missing)
	}
	if err != nil && strings.Contains(err.Error(), "sslmode is invalid") {
		return nil, errors.New("sslmode must be verify-full, verify-ca, require, prefer, allow or disable")
	}
	if err != nil || dsn.Empty() { // do not wrap the pgx error, which may contain the password
		return nil, errors.New(
			"the connection string is not valid; expected postgres://USER:PASSWORD@HOST:PORT/DATABASE, with special characters percent-encoded")
	}

	if !setsSSLMode(dsn.Reveal()) && os.Getenv("PGSSLMODE") == "" {
		verifyRemoteServers(&c.ConnConfig.Config)
	}

	c.ConnConfig.LookupFunc = dialer.LookupHost
	return c, nil
}

var (
	sslModeParameter = regexp.MustCompile(`[?&](sslmode=[^&]|ssl=true)`)
	sslModeKeyword   = regexp.MustCompile(`(^|[\s'])sslmode\s*=\s*'?[a-z]`)
)

func setsSSLMode(dsn string) bool {
	if urlForm.MatchString(dsn) {
		return sslModeParameter.MatchString(urlPassword.ReplaceAllString(dsn, "$1@"))
	}
	return sslModeKeyword.MatchString(dsn)
}

// verifyRemoteServers replaces pgx's default, sslmode=prefer, with verify-full for each server on another host. With prefer, anyone
// on the network path can pose as the database and ask for the password.
func verifyRemoteServers(c *pgconn.Config) {
	all := append([]*pgconn.FallbackConfig{{Host: c.Host, Port: c.Port, TLSConfig: c.TLSConfig}}, c.Fallbacks...)
	var kept []*pgconn.FallbackConfig
	for i := 0; i < len(all); i++ {
		server := all[i]
		kept = append(kept, server)
		if server.TLSConfig == nil || strings.EqualFold(server.Host, "localhost") || net.ParseIP(server.Host).IsLoopback() {
			continue
		}

		// pgx lists a server again for its fallback without TLS. Another mode can come only from a service file.
		fallsBack := i+1 < len(all) && isPlainFallback(all[i+1], server)
		if fallsBack {
			i++
		}
		if fallsBack || c.SSLNegotiation == "direct" {
			server.TLSConfig.InsecureSkipVerify = false
			server.TLSConfig.ServerName = server.Host
		}
	}
	c.Fallbacks = kept[1:]
}

// isPlainFallback reports whether next is the same server without TLS.
func isPlainFallback(next, server *pgconn.FallbackConfig) bool {
	return next.TLSConfig == nil && next.Host == server.Host && next.Port == server.Port
}
