package programs

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
)

// watch makes Go's test cache depend on the source of the packages and of their imports. The cache records which files
// a test reads, but not which files its child processes read, such as go build. It records nothing before m.Run, so
// only the integration suite, which is never cached, builds programs in TestMain.
func watch(packages []string) error {
	const format = `{{if and .Module .Module.Main}}{{.Module.GoMod}}
{{.Dir}}{{range .EmbedFiles}}
{{$.Dir}}/{{.}}{{end}}{{end}}`
	out, err := exec.Command("go", append([]string{"list", "-deps", "-f", format}, packages...)...).Output()
	if err != nil {
		return fmt.Errorf("cannot list the source of %v: %w", packages, err)
	}

	for line := range strings.Lines(string(out)) {
		// For a directory, the cache records the size and time of every entry.
		source, err := os.Open(strings.TrimSuffix(line, "\n"))
		if err != nil {
			return err
		}
		source.Close()
	}

	return nil
}

// readUntracked is like os.ReadFile, but Go's test cache does not record the file.
func readUntracked(path string) ([]byte, error) {
	fd, err := syscall.Open(path, syscall.O_RDONLY|syscall.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("cannot open %s: %w", path, err)
	}
	f := os.NewFile(uintptr(fd), path)
	defer f.Close()
	return io.ReadAll(f)
}
