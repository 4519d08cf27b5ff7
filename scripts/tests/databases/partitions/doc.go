// Package partitions tests partitioned workers that join, leave, pause and die, on real databases.
package partitions
