package sdk

import (
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
)

// RunDirPrefix is the name prefix of every plugin socket directory. See EnvRunDir.
const RunDirPrefix = "fp"

// exitWhenHostExits makes the plugin exit when its host exits for any reason.
//
// Standard input is a pipe from the host. The host never writes to the pipe, so end of file means that the host
// has exited. The plugin then removes the directory that holds both sides' sockets, and kills its own process
// group, including any programs that it started. SIGTERM has the same effect. Linux sends SIGTERM when the
// host's thread that started the plugin dies.
//
// The pipe is moved to another file descriptor, and standard input becomes
// /dev/null. A program that the plugin runs can therefore neither read the pipe nor
// keep it open.
func exitWhenHostExits() error {
	fd, err := syscall.Dup(0)
	if err != nil {
		return fmt.Errorf("cannot duplicate standard input: %w", err)
	}
	syscall.CloseOnExec(fd)
	null, err := os.Open(os.DevNull)
	if err != nil {
		return err
	}
	defer null.Close()
	if err := dup2(int(null.Fd()), 0); err != nil {
		return fmt.Errorf("cannot replace standard input: %w", err)
	}
	if err := syscall.SetNonblock(fd, true); err != nil {
		return err
	}
	pipe := os.NewFile(uintptr(fd), "host")

	terms := make(chan os.Signal, 1)
	signal.Notify(terms, syscall.SIGTERM)
	gone := make(chan struct{})

	go func() { // this goroutine ends when the pipe closes, which means that the host has exited
		b := make([]byte, 64)
		for {
			if _, err := pipe.Read(b); err != nil {
				close(gone)
				return
			}
		}
	}()

	go func() { // this goroutine ends the process when the host has exited or SIGTERM arrives
		select {
		case <-gone:
		case <-terms:
		}
		removeRunDir(os.Getenv(EnvRunDir))
		if syscall.Getpgrp() == os.Getpid() {
			_ = syscall.Kill(0, syscall.SIGKILL)
		}
		os.Exit(0)
	}()

	return nil
}

// removeRunDir removes the directory for this plugin's sockets. As a safeguard, it removes only a
// directory whose base name starts with RunDirPrefix.
func removeRunDir(dir string) {
	if filepath.IsAbs(dir) && strings.HasPrefix(filepath.Base(dir), RunDirPrefix) {
		removeTree(dir)
	}
}

// removeTree enters only directories that the kernel calls not empty, and a mount point is called busy instead. It
// reports no error, because the host is gone and nobody would see it.
func removeTree(path string) {
	if !errors.Is(os.Remove(path), syscall.ENOTEMPTY) {
		return
	}
	entries, _ := os.ReadDir(path)
	for _, entry := range entries {
		removeTree(filepath.Join(path, entry.Name()))
	}
	_ = os.Remove(path)
}
