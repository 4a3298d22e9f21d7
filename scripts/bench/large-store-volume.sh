# shellcheck shell=bash
# The cloud volume of large-store.sh: ext4 on a loop device with direct I/O, and a cgroup for each member that limits its memory and its
# reads. So the members share the device, but each has the limits of a volume of its own. Writes are not limited.
#
# Until create_volume is called, nothing is limited or counted. It changes only what it creates, and remove_volume removes that.

READS_PER_SECOND=3000 READ_BYTES_PER_SECOND=$((125 << 20))
# The script's own cgroups, and those below which it creates others: of memory and then of I/O, or a single one in version 2.
OWN_CGROUPS=() PARENT_CGROUPS=()
VOLUME='' DEVICE=''

# create_volume DIRECTORY BYTES MEMORY_MIB: mounts the volume, and creates the cgroups of members 1 to 4.
create_volume() {
  local n controller cgroups
  need "install util-linux and e2fsprogs" losetup mkfs.ext4 fstrim
  if [ -d /sys/fs/cgroup/memory ] && [ -d /sys/fs/cgroup/blkio ]; then
    for controller in memory blkio; do
      OWN_CGROUPS+=("/sys/fs/cgroup/$controller$(awk -F: -v name="$controller" '$2 == name {print $3}' /proc/$$/cgroup)")
    done
    PARENT_CGROUPS=("${OWN_CGROUPS[@]}")
  elif grep -qsw memory /sys/fs/cgroup/cgroup.subtree_control && grep -qsw io /sys/fs/cgroup/cgroup.subtree_control; then
    # In version 2, a cgroup that has processes cannot limit its children.
    OWN_CGROUPS=("/sys/fs/cgroup$(sed -n 's/^0:://p' /proc/$$/cgroup)") PARENT_CGROUPS=(/sys/fs/cgroup)
  else
    reject "the limits need cgroup v1 with memory and blkio, or v2 with memory and io in /sys/fs/cgroup/cgroup.subtree_control; or pass --warm"
  fi
  truncate -s "$2" "$1.img"
  mkfs.ext4 -q -m 0 -T largefile -E lazy_itable_init=0,lazy_journal_init=0 "$1.img"
  mount -o loop,noatime "$1.img" "$1"
  VOLUME=$1
  DEVICE=$(basename "$(findmnt -no SOURCE "$1")")
  losetup --direct-io=on "/dev/$DEVICE" || reject "the file system of $1.img has no direct I/O; set TMPDIR"
  # The default of most disks. That of a loop device depends on the kernel, and a setting outlives the mount.
  READ_AHEAD_KB=$(cat "/sys/block/$DEVICE/queue/read_ahead_kb")
  echo 128 >"/sys/block/$DEVICE/queue/read_ahead_kb"
  for n in 1 2 3 4; do
    cgroups_of $n
    mkdir "${cgroups[@]}"
    if is_cgroup_v1; then
      echo $(($3 << 20)) >"${cgroups[0]}/memory.limit_in_bytes"
      echo 0 >"${cgroups[0]}/memory.swappiness"
    else
      echo $(($3 << 20)) >"${cgroups[0]}/memory.max"
      [ ! -e "${cgroups[0]}/memory.swap.max" ] || echo 0 >"${cgroups[0]}/memory.swap.max"
    fi
  done
}

# The processes that used it must have ended. Unmounting frees the loop device.
remove_volume() {
  local n cgroups
  [ -n "$VOLUME" ] || return 0
  [ -z "${READ_AHEAD_KB:-}" ] || echo "$READ_AHEAD_KB" >"/sys/block/$DEVICE/queue/read_ahead_kb"
  umount "$VOLUME"
  for n in 1 2 3 4; do
    cgroups_of $n
    [ ! -d "${cgroups[0]}" ] || rmdir "${cgroups[@]}"
  done
}

# confine MEMBER PID: moves the process into the member's cgroups. release PID: moves it out again.
confine() {
  local cgroup cgroups
  cgroups_of "$1"
  for cgroup in "${cgroups[@]}"; do echo "$2" >"$cgroup/cgroup.procs"; done
}
release() {
  local cgroup
  for cgroup in "${OWN_CGROUPS[@]}"; do echo "$1" >"$cgroup/cgroup.procs"; done
}

# throttle on|off: the limits on reads. That on memory always applies, since a server may size its caches by it.
throttle() {
  local n cgroups number reads=$READS_PER_SECOND bytes=$READ_BYTES_PER_SECOND
  [ -n "$VOLUME" ] || return 0
  number=$(cat "/sys/block/$DEVICE/dev")
  [ "$1" = on ] || reads=max bytes=max
  for n in 1 2 3 4; do
    cgroups_of $n
    if is_cgroup_v1; then
      echo "$number ${reads/max/0}" >"${cgroups[1]}/blkio.throttle.read_iops_device"
      echo "$number ${bytes/max/0}" >"${cgroups[1]}/blkio.throttle.read_bps_device"
    else
      echo "$number riops=$reads rbps=$bytes" >"${cgroups[0]}/io.max"
    fi
  done
}

# Drops the volume's files from the page cache, and no others. It also returns deleted files' space to TMPDIR.
uncache() {
  [ -n "$VOLUME" ] || return 0
  sync -f "$VOLUME"
  fstrim "$VOLUME" || true
  # A running member may delete a file meanwhile.
  find "$VOLUME" -type f -exec dd if={} iflag=nocache count=0 status=none \; 2>/dev/null || true
}

# unmap MEMBER: evicts the pages that the member has mapped, which `uncache` cannot drop.
unmap() {
  local cgroups
  [ -n "$VOLUME" ] || return 0
  cgroups_of "$1"
  if is_cgroup_v1; then
    echo 0 >"${cgroups[0]}/memory.force_empty"
  else
    # It reports an error if it reclaims less.
    cat "${cgroups[0]}/memory.current" >"${cgroups[0]}/memory.reclaim" 2>/dev/null || true
  fi
}

# Prints the read requests and bytes so far. Requests count before the kernel merges them, as they do for the limit.
read_counters() {
  if [ -n "$VOLUME" ]; then awk '{printf "%.0f %.0f\n", $1 + $2, $3 * 512}' "/sys/block/$DEVICE/stat"; else echo 0 0; fi
}

is_cgroup_v1() { [ ${#PARENT_CGROUPS[@]} = 2 ]; }
# cgroups_of MEMBER: sets the array `cgroups`.
cgroups_of() { cgroups=("${PARENT_CGROUPS[@]/%//keelson-large-store-$$-$1}"); }
