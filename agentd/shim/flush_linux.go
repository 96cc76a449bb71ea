package shim

import (
	"slices"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"fleet.example/fleet/core/system/volatile"
)

// maxConcurrentFlushes limits the threads on a machine with hundreds of datasets.
const maxConcurrentFlushes = 8

// flushMain flushes each local file system by itself, so that a hung one does not hold up the others. sync(2) would also wait
// for network shares, and in a container for all the host's disks.
func flushMain(knownDirs []string) {
	slots := make(chan struct{}, maxConcurrentFlushes)
	var wg sync.WaitGroup
	for _, mountPoints := range volatile.LocalFileSystems() {
		slots <- struct{}{}
		wg.Go(func() {
			flushThroughFirstReadable(slices.Concat(mountPoints, dirsBelow(mountPoints, knownDirs)))
			<-slots
		})
	}
	wg.Wait()
}

// dirsBelow returns the directories that lead to a file system whose root the account may not read, such as some /home.
func dirsBelow(mountPoints, dirs []string) []string {
	return slices.DeleteFunc(slices.Clone(dirs), func(dir string) bool {
		return !slices.ContainsFunc(mountPoints, func(point string) bool { return strings.HasPrefix(dir, point+"/") })
	})
}

func flushThroughFirstReadable(dirs []string) {
	for _, dir := range dirs {
		if fd, err := unix.Open(dir, unix.O_RDONLY|unix.O_DIRECTORY, 0); err == nil {
			unix.Syncfs(fd)
			unix.Close(fd)
			return
		}
	}
}
