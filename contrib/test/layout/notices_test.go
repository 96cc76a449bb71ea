//go:build lint

package layout

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func TestNoticesRejectUnknownLicenses(t *testing.T) {
	script, err := filepath.Abs("../../pack/notices.sh")
	if err != nil {
		t.Fatal(err)
	}

	const mit = "Permission is hereby granted,\nfree of charge, to any person"
	for name, c := range map[string]struct {
		files map[string]string
		want  string
		fails bool
	}{
		"known":          {map[string]string{"LICENSE": mit, "NOTICE": "thanks"}, "/NOTICE (notice)\n\nthanks", false},
		"unknown":        {map[string]string{"LICENSE": "All rights reserved."}, "has an unknown license", true},
		"copyleft":       {map[string]string{"COPYING": "GNU GENERAL PUBLIC LICENSE " + mit}, "has an unknown license", true},
		"unknown inside": {map[string]string{"LICENSE": mit, "sub/LICENSE": "Mine."}, "sub/LICENSE", true},
		"none":           {map[string]string{}, "has no license file", true},
	} {
		dir := t.TempDir()
		c.files["go.mod"] = "module lib.example\n"
		c.files["sub/sub.go"] = "package sub\n"
		c.files["../go.mod"] = "module main.example\nrequire lib.example v0.0.0\nreplace lib.example => ./lib\n"
		c.files["../main.go"] = "package main\nimport _ \"lib.example/sub\"\n"
		os.MkdirAll(dir+"/lib/sub", 0o700) // WriteFile reports a failure
		for file, text := range c.files {
			if err := os.WriteFile(dir+"/lib/"+file, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}

		cmd := exec.Command(script, ".")
		cmd.Dir = dir
		if out, err := cmd.CombinedOutput(); (err != nil) != c.fails || !strings.Contains(string(out), c.want) {
			t.Errorf("%s: generating notices: got error %v, output %s; want the result and message of this case", name, err, out)
		}
	}
}
