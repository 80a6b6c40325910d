import KvSink from '../src/sink.js';
import { behaves } from './behaviour.js';

behaves(KvSink);
