package main

import (
	"syscall"
	"time"
	"unsafe"
)

// occupy keeps the goroutine's processor without using the CPU, since the runtime does not know of a raw call.
func occupy(length time.Duration) {
	rest := syscall.NsecToTimespec(max(length, 0).Nanoseconds())
	syscall.RawSyscall(syscall.SYS_NANOSLEEP, uintptr(unsafe.Pointer(&rest)), 0, 0)
}
