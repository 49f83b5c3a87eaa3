// The small disk that .ci/checks/check-dashboard.sh mounts. The tests take turns with it.

import { rmSync, statSync, statfsSync, truncateSync, writeFileSync } from "node:fs";
import { join } from "node:path";

export const DISK = process.env.SMALL_DISK;
/** The reason to skip a test that needs it. */
export const NO_DISK = !DISK && "no small disk";

/** Takes all but `left` bytes until the test `t` ends. Returns a function that gives some bytes back. */
export function fillDisk(t, left = 65_536) {
  const ballast = join(DISK, "ballast");
  const { bavail, bsize } = statfsSync(DISK);
  t.after(() => rmSync(ballast));
  const giveBack = (bytes) => truncateSync(ballast, statSync(ballast).size - bytes);
  try {
    writeFileSync(ballast, Buffer.alloc(bavail * bsize - left));
  } catch (error) {
    // A broker has taken the rest meanwhile.
    if (error.code !== "ENOSPC") throw error;
    giveBack(left);
  }
  return giveBack;
}
