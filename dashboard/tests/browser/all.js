// All tests, one after the other. .ci/checks/check-dashboard.sh runs this file.

import "./pages.js";
import "./forms.js";
import "./jobs.js";
import "./figures.js";
import "./live.js";
import "./access.js";
import "./failures.js";
import "./messages.js";
import "./topics.js";
import "./operating.js";
import "./tls.js";
import "./cluster.js";
