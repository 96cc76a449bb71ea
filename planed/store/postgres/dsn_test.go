//go:build integration

package postgres

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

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
