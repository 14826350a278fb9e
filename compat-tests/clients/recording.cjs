// Runs the checks for a JavaScript client and records each result, as check.sh does for shell scripts.
const fs = require("node:fs");

const { CLIENT, RESULTS, SCHEME } = process.env;

exports.run = async (library, promises) => {
  console.log(library, require(`${library}/package.json`).version);
  for (const [name, promise] of Object.entries(promises)) {
    let outcome = "ok", reason = "";
    try { await promise(); } catch (error) { outcome = "FAIL"; reason = `${error.name}: ${error.message}`.replace(/\s+/g, " ").slice(0, 300); }
    console.log(`  ${outcome.padEnd(5)} ${CLIENT}/${SCHEME} ${name}${reason && ": " + reason}`);
    fs.appendFileSync(RESULTS, [CLIENT, SCHEME, name, outcome, reason].join("\t") + "\n");
  }
};
