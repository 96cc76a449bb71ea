package wallclock

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"fleet.example/fleet/contrib/test/programs"
)

// addition is added to each program's package main. The patched package time calls its shiftedNow.
const addition = `package main

import (
	"sync"
	"syscall"
	"unsafe"
)

//go:linkname realNow time.now
func realNow() (sec int64, nsec int32, mono int64)

//go:linkname shiftedNow
func shiftedNow() (sec int64, nsec int32, mono int64) {
	wallOnce.Do(func() { wallOffset = mapWallOffset() }) // other packages read the clock before main is initialized
	sec, nsec, mono = realNow()
	return sec + *wallOffset, nsec, mono
}

var (
	wallOnce   sync.Once
	wallOffset *int64
)

func mapWallOffset() *int64 {
	none := new(int64)
	name, ok := syscall.Getenv("` + variable + `")
	if !ok {
		name = "` + hostFile + `"
	}
	fd, err := syscall.Open(name, syscall.O_RDONLY|syscall.O_CLOEXEC, 0)
	if err != nil && !ok {
		return none
	}
	if err != nil {
		panic("cannot open the wall clock: " + err.Error())
	}
	b, err := syscall.Mmap(fd, 0, 8, syscall.PROT_READ, syscall.MAP_SHARED)
	if err != nil {
		panic("cannot map the wall clock: " + err.Error())
	}
	syscall.Close(fd)
	return (*int64)(unsafe.Pointer(&b[0]))
}
`

// Build builds programs of this module in dir.
//
// Nearly all packages import time, so go build would compile them all again. Instead, only the linker gets the patched
// package. It verifies that the patch changes nothing that the other packages were compiled against.
func Build(ctx context.Context, dir string, names ...string) error {
	root, err := programs.Root()
	if err != nil {
		return err
	}

	var paths, added []string
	for _, name := range names {
		paths = append(paths, "fleet.example/fleet/cmd/"+name)
		added = append(added, filepath.Join(root, "cmd", name, "wallclock.go"))
	}

	usual, err := runGo(ctx, append([]string{"list", "-export", importLine, "-deps"}, paths...)...)
	if err != nil {
		return err
	}

	patched, err := compileTime(ctx, dir)
	if err != nil {
		return err
	}

	imports := filepath.Join(dir, "importcfg")
	if err := os.WriteFile(imports, []byte(usual+patched), 0o600); err != nil { // the last line for a package counts
		return err
	}

	overlay, err := writeOverlay(dir, addition, added...)
	if err != nil {
		return err
	}

	_, err = runGo(ctx, append([]string{"build", overlay, "-ldflags=-s -importcfg '" + imports + "'", "-o", dir + "/"}, paths...)...)
	return err
}

// importLine makes go list print a package's line of the linker's import configuration.
const importLine = "-f={{if .Export}}packagefile {{.ImportPath}}={{.Export}}{{end}}"

// compileTime compiles the patched package time, and returns its importLine.
func compileTime(ctx context.Context, dir string) (string, error) {
	root, err := runGo(ctx, "env", "GOROOT")
	if err != nil {
		return "", err
	}

	file := filepath.Join(strings.TrimSpace(root), "src", "time", "time.go")
	source, err := os.ReadFile(file)
	if err != nil {
		return "", err
	}

	patched := strings.Replace(string(source), "//go:linkname runtimeNow\n", "//go:linkname runtimeNow main.shiftedNow\n", 1)
	if patched == string(source) {
		return "", errors.New("cannot patch time.Now: its source code differs in this Go version")
	}

	overlay, err := writeOverlay(dir, patched, file)
	if err != nil {
		return "", err
	}

	return runGo(ctx, "list", "-export", importLine, overlay, "time")
}

// writeOverlay returns the flag that makes go see this content in each of the files.
func writeOverlay(dir, content string, files ...string) (flag string, err error) {
	source, list := filepath.Join(dir, "overlay.txt"), filepath.Join(dir, "overlay.json")
	replace := map[string]string{}
	for _, file := range files {
		replace[file] = source
	}
	text, err := json.Marshal(map[string]map[string]string{"Replace": replace})
	if err != nil {
		return "", err
	}
	return "-overlay=" + list, errors.Join(os.WriteFile(source, []byte(content), 0o600), os.WriteFile(list, text, 0o600))
}

func runGo(ctx context.Context, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, "go", args...)
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("go %s failed: %w: %s", args[0], err, &stderr)
	}
	return string(out), nil
}
