//go:build integration

package postgres

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"fleet.example/fleet/core/secret"
)

const someDSN = "postgres://fleet:S3kret@127.0.0.1:1/fleet"

// dsnFiles maps the content of a DSN file to a part of the expected error.
var dsnFiles = map[string]string{
	"\ufeff# the plane\r\n" + someDSN + "\r\n":      "<nil>",
	"host=127.0.0.1 user=fleet password=S3kret":     "<nil>",
	"host=127.0.0.1 user= password=S3kret":          "has no value",
	"host=127.0.0.1 user=fleet,password=S3kret":     "wrong separator",
	"host=127.0.0.1;Password=S3kret":                "wrong separator",
	"sslrootcert=/ca.pem&password=S3kret":           "wrong separator",
	"postgres://127.0.0.1/fleet&password=S3kret":    "wrong separator",
	"postgres://127.0.0.1/fleet password=S3kret":    "wrong separator",
	"postgres://127.0.0.1/f?user=a,password=S3kret": "wrong separator",
	"postgres://127.0.0.1/f?user=a&password=S3kret": "<nil>",
	"postgres://fleet:mypwd=S3kret@127.0.0.1/fleet": "<nil>",
	"host=127.0.0.1 password=my,password=S3kret":    "<nil>",
	"DATABASE_URL=" + someDSN:                       "a variable name",
	"url = " + someDSN:                              "a variable name",
	`"` + someDSN + `"`:                             "without quotes",
	someDSN + "?sslmode=verify":                     "sslmode must be",
	"postgres://fleet:S3kret%zz@127.0.0.1/fleet":    "percent-encoded",
	"# nothing\n": "not valid",
}

func TestReadDSNExplainsMistakesWithoutPassword(t *testing.T) {
	read := func(path, want string) {
		if _, err := ReadDSN(path); !strings.Contains(fmt.Sprint(err), want) || strings.Contains(fmt.Sprint(err), "S3kret") {
			t.Errorf("got %v, want %q", err, want)
		}
	}

	read(someDSN, "not the string itself")
	path := filepath.Join(t.TempDir(), "dsn")
	for text, want := range dsnFiles {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		read(path, want)
	}
}

func TestRemoteServerIsVerifiedByDefault(t *testing.T) {
	service := filepath.Join(t.TempDir(), "service")
	if err := os.WriteFile(service, []byte("[plain]\nsslmode=disable\n[unset]\nuser=a\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PGSERVICEFILE", service)

	for _, c := range []struct{ dsn, env, want string }{
		{"postgres://db.invalid/fleet", "", "verified"},
		{"host=192.0.2.1", "", "verified"},
		{"postgres://a.invalid,localhost,b.invalid/fleet", "", "verified unverified plain verified"},
		{"postgres://fleet:x&sslmode=disable@db.invalid/fleet", "", "verified"},
		{"postgres://db.invalid/fleet?sslmode=", "", "verified"},
		{"postgres://db.invalid/fleet?sslnegotiation=direct", "", "verified"},
		{"host=db.invalid service=unset", "", "verified"},
		{"host=db.invalid service=plain", "", "plain"},
		{"postgres://db.invalid/fleet?sslmode=prefer", "", "unverified plain"},
		{"host=db.invalid sslmode = 'prefer'", "", "unverified plain"},
		{"postgres://db.invalid/fleet?user=a&sslmode=require", "", "unverified"},
		{"postgres://db.invalid/fleet", "prefer", "unverified plain"},
		{"postgres://[::1]/fleet", "", "unverified plain"},
		{someDSN, "", "unverified plain"},
		{"host=/run/postgresql", "", "plain"},
	} {
		t.Setenv("PGSSLMODE", c.env)
		parsed, err := parseDSN(secret.FromString(c.dsn))
		if err != nil {
			t.Fatalf("%s: %v", c.dsn, err)
		}

		var got []string
		first := &pgconn.FallbackConfig{Host: parsed.ConnConfig.Host, TLSConfig: parsed.ConnConfig.TLSConfig}
		for _, server := range append([]*pgconn.FallbackConfig{first}, parsed.ConnConfig.Fallbacks...) {
			switch {
			case server.TLSConfig == nil:
				got = append(got, "plain")
			case server.TLSConfig.InsecureSkipVerify || server.TLSConfig.ServerName != server.Host:
				got = append(got, "unverified")
			default:
				got = append(got, "verified")
			}
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s with PGSSLMODE=%s: got the attempts %q, want %q", c.dsn, c.env, got, c.want)
		}
	}
}

func FuzzExtractDSN(f *testing.F) {
	for text := range dsnFiles {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, file []byte) {
		dsn, err := extractDSN(file)
		if strings.Contains(dsn.Reveal(), "\n#") || strings.Contains(fmt.Sprint(dsn, err), "S3kret") {
			t.Errorf("extractDSN(file): got %q, error %v; want no comment in the DSN and no printed password", dsn.Reveal(), err)
		}
	})
}

func TestDatabaseHostIsAlsoFoundByGetent(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(dir+"/getent", []byte("#!/bin/sh\necho 127.0.0.1 STREAM\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir)

	c, err := parseDSN(secret.FromString(someDSN))
	if err != nil {
		t.Fatal(err)
	}
	if got, err := c.ConnConfig.LookupFunc(t.Context(), "a..b"); len(got) != 1 { // Go sends no query for an invalid name
		t.Errorf("got %v and %v, want getent's address", got, err)
	}
}
