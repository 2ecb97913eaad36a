package main

import (
	"strings"
	"unsafe"

	"idlemesh/mesh/client"
)

// takeArguments returns a copy of the process's arguments, and overwrites the secrets in the originals.
//
// Every user of a machine can read a process's arguments for as long as it runs. The strings of os.Args point to the
// memory from which the system serves them, except on Windows, which shows them only to the process's owner.
func takeArguments(original []string) []string {
	args := make([]string, len(original))
	for i, a := range original {
		args[i] = strings.Clone(a)
	}
	for i, a := range args {
		secret := secretOf(a, args[max(i-1, 0)])
		memory := unsafe.Slice(unsafe.StringData(original[i]), len(a))
		for j := len(a) - len(secret); j < len(a); j++ {
			memory[j] = '*'
		}
	}
	return args
}

// secretOf returns the end of an argument that is an invitation, or the value of a job's environment variable.
func secretOf(arg, previous string) string {
	flag, value := previous, arg
	if strings.HasPrefix(arg, "-") {
		flag, value, _ = strings.Cut(arg, "=")
	}
	if client.IsInvite(value) {
		return value
	}
	if flag == "--env" || flag == "-env" {
		_, secret, _ := strings.Cut(value, "=")
		return secret
	}
	return ""
}
