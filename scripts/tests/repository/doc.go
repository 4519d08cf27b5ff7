// Package repository checks the sources themselves: which package may import which, that all files
// state the same version, and that the module can be renamed. It starts no node.
package repository
